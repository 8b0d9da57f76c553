//! The compiled function libraries. Their source code is in the cluster map.

use std::collections::BTreeMap;
use std::sync::Arc;

use parking_lot::Mutex;
use scatterhoard_ring::{Epoch, Libraries};
use scatterhoard_script::Library;

use super::script_cache::with_engine;

/// The compiled libraries of the cluster map that was used last.
#[derive(Clone, Default)]
pub(crate) struct FunctionCache(Arc<Mutex<Arc<Compiled>>>);

#[derive(Default)]
pub(crate) struct Compiled {
    epoch: Epoch,
    pub(crate) libraries: Vec<Arc<Library>>,
    /// The library of each function and its index there, by its name in lower case.
    pub(crate) functions: BTreeMap<Vec<u8>, (Arc<Library>, usize)>,
}

impl FunctionCache {
    /// Returns true if [`Self::find`] has nothing to compile.
    pub(crate) fn is_compiled(&self, libraries: &Libraries) -> bool {
        self.0.lock().epoch == libraries.epoch
    }

    /// The library of a function, and its index there. Ignores the case.
    pub(crate) fn find(&self, libraries: &Libraries, name: &[u8]) -> Option<(Arc<Library>, usize)> {
        self.compile(libraries).functions.get(&name.to_ascii_lowercase()).cloned()
    }

    pub(crate) fn compile(&self, libraries: &Libraries) -> Arc<Compiled> {
        let known = Arc::clone(&self.0.lock());
        if known.epoch == libraries.epoch {
            return known;
        }
        let mut compiled = Compiled { epoch: libraries.epoch, ..Compiled::default() };
        for source in &libraries.sources {
            let same = known.libraries.iter().find(|library| library.source() == source).cloned();
            // It was checked before it was added. With a time limit, a busy node would lose it.
            let reload = || with_engine(|engine| engine.load_library(source)).ok().map(Arc::new);
            let Some(library) = same.or_else(reload) else { continue };
            for (index, function) in library.functions().iter().enumerate() {
                let name = function.name.to_ascii_lowercase().into_bytes();
                compiled.functions.insert(name, (Arc::clone(&library), index));
            }
            compiled.libraries.push(library);
        }
        let compiled = Arc::new(compiled);
        *self.0.lock() = Arc::clone(&compiled);
        compiled
    }
}
