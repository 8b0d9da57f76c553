//! Stores the [record](Record) of a redis.conf: in the data folder, which outlives a container, and beside the state file,
//! for a node that has no folder or gets a new one. Earlier releases ignore both files.

use std::io::ErrorKind;

use tracing::warn;

use crate::control::context::ControlContext;
use crate::control::state_file;
use crate::users::Record;

/// The name in the data folder.
const NAME: &str = "redis-conf";

fn state_name(core: &ControlContext) -> String {
    format!("{NAME}_{}.json", state_file::file_stem(core.shared.endpoints.peer))
}

/// Gives the users of this node the stored records. Must precede the first map.
pub(crate) async fn load(core: &ControlContext) {
    if !core.shared.config.replaces_redis {
        return;
    }
    let mut found = Vec::new();
    if let Some(storage) = &core.shared.storage {
        let content = storage.folder.read_note(NAME).await.map_err(|it| it.to_string());
        found.extend(content.transpose().map(|it| it.map(Vec::from)));
    }
    if let Some(dir) = &core.state_dir {
        let name = state_name(core);
        match dir.read(&name).await {
            Ok(text) => found.push(Ok(text.into_bytes())),
            Err(error) if error.kind() == ErrorKind::NotFound => {}
            Err(error) => found.push(Err(format!("{}: {error}", dir.path(&name).display()))),
        }
    }
    let parse = |content: Result<Vec<u8>, String>| {
        let record =
            content.and_then(|it| serde_json::from_slice(&it).map_err(|it| it.to_string()));
        record
            .inspect_err(|error| warn!(error, "a record of the configuration file is ignored"))
            .ok()
    };
    core.shared.users.set_records(found.into_iter().filter_map(parse).collect());
}

/// Writes both files. The error is that of the file which the next start prefers.
pub(crate) async fn save(core: &ControlContext, record: &Record) -> Result<(), String> {
    let text = serde_json::to_string(record).expect("texts and numbers are valid JSON");
    let mut results = Vec::new();
    if let Some(storage) = &core.shared.storage {
        let written = storage.folder.write_note(NAME, text.clone().into_bytes()).await;
        results.push(written.map_err(|it| it.to_string()));
    }
    if let Some(dir) = &core.state_dir {
        let name = state_name(core);
        let written = dir.write(&name, text).await;
        results.push(written.map_err(|error| format!("{}: {error}", dir.path(&name).display())));
    }
    results.into_iter().next().unwrap_or(Ok(()))
}
