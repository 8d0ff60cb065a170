//! OBJECT and MEMORY.

use crate::spec::Spec;

pub(super) const SPECS: &[Spec] = &[];
