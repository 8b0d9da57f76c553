//! Function libraries: `FUNCTION …`. Their source code is in the cluster map, so a change applies to the whole
//! cluster, on either port. It is acknowledged when it is committed and all responsive members have it.

use std::sync::Arc;
use std::time::Duration;

use scatterhoard_command::{CommandError, FunctionCommand, LoadPolicy};
use scatterhoard_resp::Encoder;
use scatterhoard_ring::{ClusterMap, Libraries};
use scatterhoard_script::Library;
use scatterhoard_store::dump::{dump_functions, restore_functions};
use tokio::time::Instant;

use super::metadata_change::{self, ChangeError};
use crate::control::messages::MetadataAction;
use crate::origin::Origin;
use crate::partition::admission::FullMembers;
use crate::server::context::ServerContext;
use crate::server::errors::ErrorReply;
use crate::server::execute::function_cache::Compiled;
use crate::server::execute::script_cache::with_engine;

/// Maximum time to compile a new library and to run its top level, as in Redis.
const LOAD_TIMEOUT: Duration = Duration::from_millis(500);

/// Cluster clients send a change to every node. So on their port, a change that was made already is no error.
pub(super) async fn serve(
    core: &ServerContext,
    origin: Origin,
    command: FunctionCommand<'_>,
    reply: &mut Encoder<'_>,
) -> Result<(), ChangeError> {
    let known = || compiled(core, core.shared.cluster_map.newest());
    match command {
        FunctionCommand::Load(source, policy) => {
            let new = load_all(core, vec![source.to_vec()]).await?;
            let duplicate = |name: &str| format!("Library '{name}' already exists");
            change(core, |libraries| add(libraries, &new, policy, origin, duplicate)).await?;
            reply.bulk(new[0].name().as_bytes());
        }
        FunctionCommand::Restore(payload, policy) => {
            let invalid =
                || ChangeError::Invalid("DUMP payload version or checksum are wrong".to_owned());
            let sources = restore_functions(payload, Libraries::BYTES_MAX).ok_or_else(invalid)?;
            let new = load_all(core, sources).await?;
            let duplicate = |name: &str| format!("Library {name} already exists");
            change(core, |libraries| add(libraries, &new, policy, origin, duplicate)).await?;
            reply.ok();
        }
        FunctionCommand::Delete(name) => {
            let delete = |libraries: &mut Vec<Arc<Library>>| match libraries
                .extract_if(.., |it| it.name().as_bytes() == name)
                .count()
            {
                0 if origin != Origin::Cluster => Err("Library not found".to_owned()),
                _ => Ok(()),
            };
            change(core, delete).await?;
            reply.ok();
        }
        FunctionCommand::Flush => {
            let flush = |libraries: &mut Vec<Arc<Library>>| {
                libraries.clear();
                Ok(())
            };
            change(core, flush).await?;
            reply.ok();
        }
        FunctionCommand::List { pattern, with_code } => {
            let mut libraries = known().await.libraries.clone();
            libraries.retain(|it| {
                pattern.is_none_or(|glob| glob.matches_ignoring_case(it.name().as_bytes()))
            });
            reply.array(libraries.len());
            libraries.iter().for_each(|it| put_library(reply, it, with_code.then(|| it.source())));
        }
        FunctionCommand::Dump => {
            let known = known().await;
            reply.bulk(&dump_functions(
                &known.libraries.iter().map(|it| it.source()).collect::<Vec<_>>(),
            ));
        }
        FunctionCommand::Stats => put_stats(core, reply, &*known().await),
    }
    Ok(())
}

fn load(source: &[u8]) -> Result<Arc<Library>, ChangeError> {
    let deadline = Instant::now() + LOAD_TIMEOUT;
    let must_stop = || Instant::now() >= deadline;
    let loaded = with_engine(|engine| engine.load_library_until(source, must_stop)).map(Arc::new);
    loaded.map_err(|error| ChangeError::Compilation(CommandError::Scripting(error.to_string())))
}

async fn load_all(
    core: &ServerContext,
    sources: Vec<Vec<u8>>,
) -> Result<Vec<Arc<Library>>, ChangeError> {
    if core.partitions.memory.is_full() {
        return Err(ChangeError::Cluster(ErrorReply::OutOfMemory(FullMembers::own(&core.shared))));
    }
    check_size(&sources)?;
    core.scripts
        .compile_in_background(move || sources.iter().map(|source| load(source)).collect())
        .await
}

async fn compiled(core: &ServerContext, map: Option<Arc<ClusterMap>>) -> Arc<Compiled> {
    let (Some(map), cache) = (map, core.functions.clone()) else { return Arc::default() };
    core.scripts.compile_in_background(move || cache.compile(&map.libraries)).await
}

fn check_size(sources: &[Vec<u8>]) -> Result<(), ChangeError> {
    let (count, bytes) = (Libraries::COUNT_MAX, Libraries::BYTES_MAX);
    Libraries::can_hold(sources).then_some(()).ok_or_else(|| {
        ChangeError::Invalid(format!(
            "a cluster can have {count} libraries with {bytes} bytes of code in total"
        ))
    })
}

/// `duplicate` creates the error for the name of an existing library.
fn add(
    libraries: &mut Vec<Arc<Library>>,
    new: &[Arc<Library>],
    policy: LoadPolicy,
    origin: Origin,
    duplicate: fn(&str) -> String,
) -> Result<(), String> {
    if policy == LoadPolicy::Flush {
        libraries.clear();
    }
    for library in new {
        let is_repeated =
            |old: &Library| origin == Origin::Cluster && old.source() == library.source();
        match libraries.iter_mut().find(|old| old.name() == library.name()) {
            None => libraries.push(Arc::clone(library)),
            Some(old) if policy == LoadPolicy::Replace || is_repeated(old) => {
                *old = Arc::clone(library)
            }
            Some(old) => return Err(duplicate(old.name())),
        }
    }
    let mut names = std::collections::BTreeSet::new();
    let mut functions = libraries.iter().flat_map(|library| library.functions());
    match functions.find(|function| !names.insert(function.name.to_ascii_lowercase())) {
        Some(function) => Err(format!("Function {} already exists", function.name)),
        None => Ok(()),
    }
}

/// Changes the libraries of the cluster: reads them, and writes them if no other change came in between.
async fn change(
    core: &ServerContext,
    edit: impl Fn(&mut Vec<Arc<Library>>) -> Result<(), String>,
) -> Result<(), ChangeError> {
    let edit = &edit;
    let plan = |map: Arc<ClusterMap>| async move {
        let mut libraries = compiled(core, Some(Arc::clone(&map))).await.libraries.clone();
        edit(&mut libraries).map_err(ChangeError::Invalid)?;
        let sources: Vec<_> = libraries.iter().map(|library| library.source().to_vec()).collect();
        check_size(&sources)?;
        let (has_changed, replaces) = (sources != map.libraries.sources, map.libraries.epoch);
        Ok(has_changed.then_some(MetadataAction::SetLibraries { replaces, sources }))
    };
    metadata_change::commit(core, plan).await
}

fn put_library(reply: &mut Encoder<'_>, library: &Library, code: Option<&[u8]>) {
    reply.map(3 + usize::from(code.is_some()));
    reply.bulks(["library_name", library.name(), "engine", "LUA", "functions"]);
    reply.array(library.functions().len());
    for function in library.functions() {
        reply.map(3);
        reply.bulks(["name", &function.name, "description"]);
        reply.bulk_or_null(function.description.as_ref());
        reply.bulk(b"flags");
        reply.set(function.flags.names().count());
        function.flags.names().for_each(|flag| reply.simple(flag));
    }
    if let Some(code) = code {
        reply.bulks([b"library_code", code]);
    }
}

fn put_stats(core: &ServerContext, reply: &mut Encoder<'_>, compiled: &Compiled) {
    reply.map(2);
    reply.bulk(b"running_script");
    core.long_runs.put_function(reply);
    reply.bulk(b"engines");
    reply.map(1);
    reply.bulk(b"LUA");
    reply.map(2);
    reply.named_numbers(&[
        ("libraries_count", compiled.libraries.len() as u64),
        ("functions_count", compiled.functions.len() as u64),
    ]);
}
