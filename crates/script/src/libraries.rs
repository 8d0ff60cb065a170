//! The Lua states of the libraries whose functions change their variables.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use crate::compiler::Compiler;
use crate::{Interpreter, compile_alone, variables};

/// The interpreter of one library. It is locked while a call runs, or is suspended.
pub type SharedInterpreter = Arc<Mutex<Interpreter>>;

/// By SHA-1, the libraries that have been called; `None` for those without variables.
type Known = BTreeMap<Box<[u8]>, Option<SharedInterpreter>>;

/// The variables of a node's libraries. Its clones share them.
#[derive(Clone, Debug, Default)]
pub struct Libraries(Arc<Mutex<Known>>);

/// Whether the calls of the library with this source can change its variables.
#[must_use]
pub fn has_variables(source: &[u8]) -> bool {
    let chunk = compile_alone(source, Compiler::library, |body| body.dump(true));
    !chunk.is_ok_and(|chunk| variables::are_constant(&chunk))
}

impl Libraries {
    /// The interpreter that must run all calls of a library, if these can change its variables.
    #[must_use]
    pub fn interpreter(&self, sha: &[u8], source: &[u8]) -> Option<SharedInterpreter> {
        let mut known = self.known();
        if let Some(interpreter) = known.get(sha) {
            return interpreter.clone();
        }
        let interpreter = Interpreter { has_variables: true, ..Interpreter::default() };
        let interpreter = has_variables(source).then(|| Arc::new(Mutex::new(interpreter)));
        known.entry(sha.into()).or_insert(interpreter).clone()
    }

    /// Forgets the libraries that were replaced or deleted. The others are told by their SHA-1.
    pub fn retain(&self, is_loaded: impl Fn(&[u8]) -> bool) {
        self.known().retain(|sha, _| is_loaded(sha));
    }

    fn known(&self) -> MutexGuard<'_, Known> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}
