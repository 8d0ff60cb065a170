//! x.

use crate::spec::Spec;

pub(super) const SPECS: &[Spec] = &[];
