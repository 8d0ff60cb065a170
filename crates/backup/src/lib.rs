//! The backup format, and the creation, verification and restore of backups.
