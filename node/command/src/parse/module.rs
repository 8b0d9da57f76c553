//! `MODULE …`. There are no modules.

use super::{container, help, server, table};
use crate::ServerCommand;

table! { Server;
    module(container) [] "4.0.0" "Modules" {
        list [Admin NoScript] "4.0.0" "Returns the loaded modules: none" tips nondeterministic_output_order;
        help [Loading Stale] "5.0.0" "Prints this help";
    };
}

parsers! { request;
    list => server(ServerCommand::Modules);
}
