//! Names of Redis 8.8 and Valkey 9.1 that rules may use even if the command table lacks them.
//!
//! A rule keeps its name, and is compared with the name of each request. So it applies as soon as a release has the command.
//! During an upgrade, a node of an earlier release keeps and applies such rules, but refuses names that it does not know
//! in its own file and in `ACL SETUSER`.

/// The only category of these servers that Redis 7.2 lacks.
const ARRAY_CATEGORY: &[u8] = b"@array";

const ARRAY_COMMANDS: &str = "arcount ardel ardelrange arget argetrange argrep arinfo arinsert arlastitems arlen armget \
    armset arnext arop arring arscan arseek arset";

const REDIS_COMMANDS: &str = "cluster|migration cluster|syncslots hotkeys hotkeys|get hotkeys|help hotkeys|reset \
    hotkeys|start hotkeys|stop trimslots vadd vcard vdim vemb vgetattr vinfo vismember vlinks vrandmember vrange \
    vrem vsetattr vsim xcfgset xidmprecord xnack";

const VALKEY_COMMANDS: &str = "client|capa client|import-source cluster|cancelslotmigrations cluster|flushslot \
    cluster|getslotmigrations cluster|migrateslots clusterscan commandlog commandlog|get commandlog|help commandlog|len \
    commandlog|reset";

fn commands() -> impl Iterator<Item = &'static [u8]> {
    [ARRAY_COMMANDS, REDIS_COMMANDS, VALKEY_COMMANDS]
        .into_iter()
        .flat_map(|it| it.split(' '))
        .map(str::as_bytes)
}

/// Returns true for one of these commands, subcommands and categories, in lower case.
pub(super) fn contains(name: &[u8]) -> bool {
    name == ARRAY_CATEGORY || is_command(name)
}

/// Returns true for one of these commands and subcommands, in lower case.
pub(super) fn is_command(name: &[u8]) -> bool {
    commands().any(|it| it == name)
}

pub(super) fn has_subcommands(command: &[u8]) -> bool {
    commands().any(|it| matches!(it.strip_prefix(command), Some([b'|', ..])))
}

/// Returns true if `category` is one of these names, and has the command.
pub(super) fn is_in(command: &str, category: &[u8]) -> bool {
    category == ARRAY_CATEGORY && ARRAY_COMMANDS.split(' ').any(|it| it == command)
}
