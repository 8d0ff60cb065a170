//! The copy of an online change to the users file. Merged as an edit, it would undo a later change of
//! the same field, so it is made only if no node can take it for one.

use std::path::Path;

use crate::access::{Access, UsersFile};
use crate::copy_mark::CopyMark;
use crate::directory::AccessSnapshot;
use crate::editor::{EditError, Editor};
use crate::entries::Entries;

/// A change that is to be copied once it is committed.
#[derive(Debug)]
pub(crate) struct FileCopy {
    /// The cluster's entries before the change.
    before: Entries,
    /// The same after it.
    after: Entries,
    /// The entries of the file that the cluster has merged.
    merged: Entries,
    mark: Option<CopyMark>,
}

impl FileCopy {
    /// Plans the copy of the change from `before` to `after`, and prepares the file's baseline for it in
    /// `access`, which is to replace `base`. `None` if the copy could count as an edit.
    pub fn plan(
        base: &AccessSnapshot,
        before: &Entries,
        after: Entries,
        access: &mut Access,
        file: UsersFile,
    ) -> Option<FileCopy> {
        let mut editor = Editor::in_memory(Path::new(""), &file.entries.text()).ok()?;
        editor.mirror(before, &after).ok()?;
        let copied = editor.entries().ok()?;
        if !access.expect_write(file.id, &file.entries, &copied) && base.has_cluster {
            return None;
        }
        let mark = base.has_cluster.then(|| CopyMark {
            cluster_id: base.cluster_id,
            version: base.version,
            fingerprints: copied.fingerprints(),
            is_early: false,
        });
        Some(FileCopy { before: before.clone(), after, merged: file.entries, mark })
    }

    /// Writes the change to the locked file.
    pub fn write(self, file: Editor) -> Result<(), EditError> {
        let mut file = file.reopen()?;
        // Text editors and other machines do not heed the lock, and the mark does not cover their changes.
        if file.entries().ok().as_ref() != Some(&self.merged) {
            let why = "it differs from what the cluster has merged";
            return Err(EditError::Refused(why.to_owned()));
        }
        file.mirror(&self.before, &self.after)?;
        if file.entries().ok().as_ref() == Some(&self.merged) {
            return Ok(());
        }
        if let Some(mark) = self.mark {
            file.set_mark(mark);
        }
        file.save()
    }
}
