//! Copies a committed change of the cluster's users into a node's file.

use toml_edit::{Item, Table, Value};

use super::{EditError, Editor, now_s};
use crate::copy_mark::CopyMark;
use crate::entries::{Entries, USER};

impl Editor {
    /// Writes the fields that differ between `before` and `after`, and nothing else. Repeating the
    /// change itself would build on the file's stale values.
    pub(crate) fn mirror(&mut self, before: &Entries, after: &Entries) -> Result<(), EditError> {
        let section = |kind| if kind == USER { "users" } else { "roles" };
        for (kind, name, _) in
            before.rows().filter(|(kind, name, _)| after.row(kind, name).is_none())
        {
            self.section(section(kind))?.remove(name);
        }
        let empty = toml::Table::new();
        for (kind, name, new) in after.rows() {
            let old = before.row(kind, name);
            if old == Some(new) {
                continue;
            }
            let rows = self.section(section(kind))?;
            if old.is_none() {
                rows.insert(name, Item::Table(Table::new()));
            }
            let old = old.unwrap_or(&empty);
            // The file may lack an entry that came from elsewhere.
            let Some(row) = rows.get_mut(name).and_then(Item::as_table_like_mut) else { continue };
            for field in old.keys().filter(|field| !new.contains_key(*field)) {
                row.remove(field);
            }
            for (field, value) in
                new.iter().filter(|(field, value)| old.get(*field) != Some(*value))
            {
                let value = value.to_string().parse::<Value>();
                let value =
                    value.map_err(|error| EditError::Refused(error.message().to_owned()))?;
                row.insert(field, Item::Value(value));
            }
        }
        for (id, until_s) in &after.revoked {
            if before.revoked.get(id) != Some(until_s) {
                self.revoke(id, *until_s, now_s())?;
            }
        }
        Ok(())
    }

    /// Tells other nodes that the present contents are no edit.
    pub(crate) fn set_mark(&mut self, mark: CopyMark) {
        self.mark = Some(mark);
    }
}
