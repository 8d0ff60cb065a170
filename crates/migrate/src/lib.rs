//! Import from Redis, and import and export of JSON Lines.
