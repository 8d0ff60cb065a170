//! `CONFIG SET import-mode`, which suspends expiry in the selected keyspace. See [`ImportMode`].

use kvorum_commands::ImportMode;
use kvorum_core::format::NEW_FORMATS_LEVEL;

use crate::call::Call;
use crate::error::{ErrorReply, layout_unknown};

pub(crate) const PARAMETER: &str = "import-mode";

pub(crate) fn is_on(call: &Call<'_, '_>) -> bool {
    call.calls.node().cluster().is_some_and(|cluster| {
        let now_ms = call.calls.now().wall_ms;
        ImportMode::of(&cluster.metadata.settings).is_on(call.client.keyspace, now_ms)
    })
}

/// The cluster setting and its value that begin, renew or end the mode.
pub(crate) fn change(
    call: &Call<'_, '_>,
    turns_on: bool,
) -> Result<Option<(String, String)>, ErrorReply> {
    let can_have_it = call.is_strong() && !call.client.is_unassigned();
    let setting = ImportMode::setting(call.client.keyspace);
    if !turns_on {
        return Ok(can_have_it.then(|| (setting, String::new())));
    }
    if !can_have_it {
        return Err(ErrorReply::err("import-mode needs a strong keyspace that exists"));
    }
    // A leader of an earlier release would go on deleting keys.
    if !call.calls.node().cluster().ok_or_else(layout_unknown)?.metadata.has_new_formats() {
        return Err(ErrorReply::err(format!(
            "import-mode needs feature level {NEW_FORMATS_LEVEL}; run `kvorum cluster upgrade`"
        )));
    }
    Ok(Some((setting, (call.calls.now().wall_ms + ImportMode::LEASE_MS).to_string())))
}
