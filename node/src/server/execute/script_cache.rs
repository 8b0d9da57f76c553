//! The script cache. As in Redis, each node has its own, and clients send a script again after `NOSCRIPT`.

use std::cell::RefCell;
use std::collections::BTreeMap;
use std::sync::Arc;

use lru::LruCache;
use parking_lot::Mutex;
use scatterhoard_cluster::LogLimiter;
use scatterhoard_command::{CommandError, ProgramName};
use scatterhoard_script::{Engine, LoadError, SOURCE_BYTES_MAX, Script, ScriptId};

use super::job_request::JobRequest;
use crate::stats::Stats;

/// Maximum size of the scripts from `EVAL`. Programs that generate scripts would fill any memory.
const EVALUATED_BYTES_MAX: usize = 32 << 20;

/// Maximum size of the scripts from `SCRIPT LOAD`. Redis keeps them all, and programs rely on that in transactions, where
/// `NOSCRIPT` comes after the other commands have had their effect. So only more of them can displace them.
const LOADED_BYTES_MAX: usize = 128 << 20;

/// Memory of a cached script in addition to its source code.
const SCRIPT_EXTRA_BYTES: usize = 256;

/// A compilation cannot be interrupted. A source of this size takes at most a few milliseconds.
pub(crate) const INLINE_SOURCE_BYTES_MAX: usize = 4 << 10;

/// Passes the Lua engine of this thread to a function. Scripts leave no state in it.
pub(crate) fn with_engine<T>(run: impl FnOnce(&mut Engine) -> T) -> T {
    thread_local!(static ENGINE: RefCell<Engine> = RefCell::default());
    ENGINE.with_borrow_mut(run)
}

/// The scripts that were used last on this node.
pub(crate) struct ScriptCache {
    cached: Mutex<CachedScripts>,
    /// Limits the threads for compilations to one.
    compiler: Arc<tokio::sync::Mutex<()>>,
    /// Limits the messages of `redis.log`.
    pub(crate) log_limiter: LogLimiter,
    stats: Arc<Stats>,
}

/// Each script is in one of the two pools.
struct CachedScripts {
    loaded: Pool,
    evaluated: Pool,
}

impl Default for CachedScripts {
    fn default() -> Self {
        Self { loaded: Pool::new(LOADED_BYTES_MAX), evaluated: Pool::new(EVALUATED_BYTES_MAX) }
    }
}

impl CachedScripts {
    fn get(&mut self, id: ScriptId) -> Option<Arc<Script>> {
        self.loaded.by_id.get(&id).or_else(|| self.evaluated.by_id.get(&id)).cloned()
    }
}

/// Scripts up to a size. Those that were not used for the longest time are evicted.
struct Pool {
    by_id: LruCache<ScriptId, Arc<Script>>,
    bytes: usize,
    bytes_max: usize,
}

impl Pool {
    fn new(bytes_max: usize) -> Self {
        Self { by_id: LruCache::unbounded(), bytes: 0, bytes_max }
    }

    fn insert(&mut self, script: Arc<Script>) {
        self.remove(script.id());
        self.bytes += script.source().len() + SCRIPT_EXTRA_BYTES;
        self.by_id.put(script.id(), script);
        while self.bytes > self.bytes_max
            && let Some((&oldest, _)) = self.by_id.peek_lru()
        {
            self.remove(oldest);
        }
    }

    fn remove(&mut self, id: ScriptId) {
        if let Some(script) = self.by_id.pop(&id) {
            self.bytes -= script.source().len() + SCRIPT_EXTRA_BYTES;
        }
    }
}

impl ScriptCache {
    pub(crate) fn new(stats: Arc<Stats>) -> Self {
        let (cached, compiler, log_limiter) = Default::default();
        Self { cached, compiler, log_limiter, stats }
    }

    /// The script with this SHA-1 in hexadecimal.
    pub(crate) fn get(&self, sha: &[u8]) -> Option<Arc<Script>> {
        self.cached.lock().get(ScriptId::parse(sha)?)
    }

    /// Adds the scripts of a command that another node evaluates. The next leader may ask for them.
    pub(crate) fn load_sources(&self, request: &JobRequest) {
        for program in request.programs() {
            if let ProgramName::Source(source) = program {
                self.load_unchecked(source);
            }
        }
    }

    /// The cached scripts that a request names by their SHA-1, each once.
    pub(crate) fn named_by(&self, request: &JobRequest) -> Vec<Arc<Script>> {
        let cached = request.programs().filter_map(|program| match program {
            ProgramName::Sha(sha) => self.get(sha).map(|script| (script.id(), script)),
            ProgramName::Source(_) | ProgramName::Function(_) => None,
        });
        BTreeMap::from_iter(cached).into_values().collect()
    }

    /// Runs a compilation on another thread, because a malicious source takes seconds.
    pub(crate) async fn compile_in_background<T: Send + 'static>(
        &self,
        compile: impl FnOnce() -> T + Send + 'static,
    ) -> T {
        let turn = Arc::clone(&self.compiler).lock_owned().await;
        #[expect(clippy::disallowed_methods, reason = "it would block heartbeats")]
        match tokio::task::spawn_blocking(move || (compile(), turn).0).await {
            Ok(compiled) => compiled,
            // The runtime is stopping.
            Err(_) => std::future::pending().await,
        }
    }

    /// Adds a script, unless it is cached. The syntax of a large one is checked by its first run.
    pub(crate) fn load(&self, source: &[u8]) -> Result<Arc<Script>, CommandError> {
        let added = self.add(source, |source| match source.len() {
            ..=INLINE_SOURCE_BYTES_MAX => with_engine(|engine| engine.compile(source)),
            _ => Script::parse(source),
        });
        added.map_err(|error| CommandError::Scripting(error.to_string()))
    }

    /// Adds a script without compiling it. Errors are reported when it runs.
    pub(crate) fn load_unchecked(&self, source: &[u8]) {
        let _reported_later = self.add(source, Script::parse);
    }

    fn add(
        &self,
        source: &[u8],
        create: impl FnOnce(&[u8]) -> Result<Script, LoadError>,
    ) -> Result<Arc<Script>, LoadError> {
        // A larger source is rejected, and its hash would take long.
        let id = (source.len() <= SOURCE_BYTES_MAX).then(|| ScriptId::of(source));
        if let Some(id) = id
            && let Some(script) = self.cached.lock().get(id)
        {
            return Ok(script);
        }
        let script = Arc::new(create(source)?);
        let mut cached = self.cached.lock();
        if !cached.loaded.by_id.contains(&script.id()) {
            cached.evaluated.insert(Arc::clone(&script));
        }
        self.publish_size(&cached);
        Ok(script)
    }

    /// Adds the script of a `SCRIPT LOAD`, without compiling it.
    pub(crate) fn keep(&self, source: &[u8]) {
        let Ok(script) = Script::parse(source) else { return };
        let mut cached = self.cached.lock();
        cached.evaluated.remove(script.id());
        cached.loaded.insert(Arc::new(script));
        self.publish_size(&cached);
    }

    fn publish_size(&self, CachedScripts { loaded, evaluated }: &CachedScripts) {
        let count = loaded.by_id.len() + evaluated.by_id.len();
        self.stats.set_cached_scripts(count, loaded.bytes + evaluated.bytes);
    }

    pub(crate) fn clear(&self) {
        let mut cached = self.cached.lock();
        *cached = CachedScripts::default();
        self.stats.set_cached_scripts(0, 0);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn scripts_from_eval_do_not_evict_loaded_ones() {
        let cache = ScriptCache::new(Arc::default());
        let is_cached =
            |source: &[u8]| cache.get(ScriptId::of(source).to_string().as_bytes()).is_some();
        cache.keep(b"return 1");
        cache.load_unchecked(b"return 1");
        cache.load_unchecked(b"return 2");
        cache.keep(b"return 2");
        cache.load_unchecked(b"return 3");
        for number in 0..1800 {
            cache.load_unchecked(format!("return {number:020000}").as_bytes());
        }
        assert_eq!(
            [b"return 1", b"return 2", b"return 3"].map(|it| is_cached(it)),
            [true, true, false]
        );
        assert!(cache.cached.lock().evaluated.bytes <= EVALUATED_BYTES_MAX);
    }
}
