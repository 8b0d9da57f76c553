//! `hoard shard`: shows or sets the number of the sharded database on the any-key port.

use std::process::ExitCode;

use scatterhoard_api::DatabaseSettings;

use crate::admin;
use crate::args::ShardArgs;
use crate::print_text;
use crate::remote::http_client::HttpResponse;

const PATH: &str = "/api/database-settings";

pub(crate) fn run(args: &ShardArgs) -> anyhow::Result<ExitCode> {
    let client = &admin::connect(&args.admin)?;
    let text_of = |response: HttpResponse| match response.status {
        200..300 => Ok(response.text),
        _ => admin::response_error(client, &response),
    };
    if let Some(database) = args.database {
        let mut path = format!("{PATH}?sharded_database={}", database.into_number::<u8>());
        path.extend(args.divide_plain_multi.iter().map(|it| format!("&divide_plain_multi={it}")));
        path.extend(args.yes.then_some("&confirm=true"));
        text_of(admin::post_computed(client, &path)?)?;
    }
    let settings = admin::decode(&text_of(admin::get(client, PATH)?)?, |_| {})?;
    print_text(&describe(&settings));
    Ok(ExitCode::SUCCESS)
}

fn describe(settings: &DatabaseSettings) -> String {
    let Some(number) = settings.sharded_database else {
        return "the any-key port has no sharded database; `hoard shard N` adds one\n".to_owned();
    };
    let choice = match settings.divide_plain_multi {
        true => {
            "a pipeline keeps its order only within a partition\n\
             - MSET, and a MULTI that only writes, or only reads, strings, are divided, and not atomic (divide-plain-multi yes)"
        }
        false => {
            "a pipeline keeps its order, and takes a round at each change of the partition\n\
             - MSET and every MULTI get -CROSSSLOT, also set_many of cache libraries (divide-plain-multi no)"
        }
    };
    format!(
        "database {number} is sharded: it grows with the cluster. There, for keys in several slots:\n\
         - MGET, DEL and FLUSHDB are not atomic\n\
         - {choice}\n\
         - scripts and other atomic operations get -CROSSSLOT, so keep job queues in another database\n"
    )
}
