//! Commands on the function libraries.

use std::collections::{BTreeMap, BTreeSet};

use kvorum_core::{Error, FunctionLibrary, Outcome};

use crate::draft::{Draft, refuse};
use crate::{ClusterView, Fence, Metadata};

/// A change of the function libraries.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum FunctionChange {
    /// Adds libraries.
    Load {
        /// They have been validated.
        libraries: Vec<FunctionLibrary>,
        /// Whether they may replace libraries of the same names.
        replace: bool,
        /// Whether all others are deleted.
        flush: bool,
        /// The names of those with variables, which start anew also if the source is the same.
        with_variables: Vec<String>,
    },
    /// Deletes the library with this name.
    Delete(String),
    /// Deletes all.
    Flush,
}

impl FunctionChange {
    /// The refusal of a deletion.
    pub const NOT_FOUND: &str = "Library not found";
}

pub(super) fn change(draft: &mut Draft, change: &FunctionChange) -> Outcome<()> {
    if let FunctionChange::Load { with_variables, .. } = change {
        for name in with_variables {
            if draft.metadata.settings.contains_key(&[FunctionLibrary::SETTING, name].concat()) {
                let version = draft.version().to_string();
                draft.metadata.settings.insert([FunctionLibrary::RELOADED, name].concat(), version);
                Fence::Functions.raise(draft);
            }
        }
    }
    let settings = &mut draft.metadata.settings;
    if matches!(change, FunctionChange::Flush | FunctionChange::Load { flush: true, .. }) {
        settings.retain(|name, _| !name.starts_with(FunctionLibrary::SETTING));
    }
    match change {
        FunctionChange::Load { libraries, replace, .. } => load(settings, libraries, *replace),
        FunctionChange::Delete(name) => {
            let removed = settings.remove(&format!("{}{name}", FunctionLibrary::SETTING));
            removed.map(drop).ok_or_else(|| Error::invalid(FunctionChange::NOT_FOUND))
        }
        FunctionChange::Flush => Ok(()),
    }
}

/// Fences the callers of the libraries that a command has replaced or deleted.
pub(super) fn fence_replaced(draft: &mut Draft, before: &Metadata) {
    let mut old =
        before.settings.iter().filter(|(name, _)| name.starts_with(FunctionLibrary::SETTING));
    if old.any(|(name, library)| draft.metadata.settings.get(name) != Some(library)) {
        Fence::Functions.raise(draft);
        let settings = &mut draft.metadata.settings;
        for name in
            before.settings.keys().filter_map(|name| name.strip_prefix(FunctionLibrary::RELOADED))
        {
            if !settings.contains_key(&[FunctionLibrary::SETTING, name].concat()) {
                settings.remove(&[FunctionLibrary::RELOADED, name].concat());
            }
        }
    }
}

/// Adds the libraries of a backup. A conflict or a size limit must not fail the restore of the data.
pub(super) fn restore(
    draft: &mut Draft,
    view: &ClusterView,
    libraries: &[FunctionLibrary],
    replace: bool,
) {
    for library in libraries {
        let (name, value) = library.to_setting();
        if draft.metadata.settings.get(&name) == Some(&value) {
            continue;
        }
        let before = draft.metadata.settings.clone();
        let loaded = load(&mut draft.metadata.settings, std::slice::from_ref(library), replace);
        if let Err(error) = loaded.and_then(|()| draft.check_size(view)) {
            draft.metadata.settings = before;
            draft.note(format!("function library {} was not restored: {error}", library.name));
        }
    }
}

fn load(
    settings: &mut BTreeMap<String, String>,
    libraries: &[FunctionLibrary],
    replace: bool,
) -> Outcome<()> {
    for library in libraries {
        let (name, value) = library.to_setting();
        if settings.insert(name, value).is_some() && !replace {
            refuse!("Library '{}' already exists", library.name);
        }
    }
    let own = settings.iter().filter(|(name, _)| name.starts_with(FunctionLibrary::SETTING));
    let bytes: usize = own.map(|(name, value)| name.len() + value.len()).sum();
    let limit = FunctionLibrary::MAX_BYTES;
    if bytes > limit {
        refuse!("the function libraries would take {bytes} bytes; the limit is {limit}");
    }
    let all = FunctionLibrary::all(settings).map_err(|error| Error::invalid(error.to_string()))?;
    let mut names = BTreeSet::new();
    for function in all.iter().flat_map(|library| &library.functions) {
        if !names.insert(function.name.to_ascii_lowercase()) {
            refuse!("Function {} already exists", function.name.escape_ascii());
        }
    }
    Ok(())
}
