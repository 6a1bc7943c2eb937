//! Decides whether a directory is a backup, and who may open it then.
//!
//! The original of a backup may have continued. A write to the backup would give the same numbers to other
//! records, so only a [restored](super::copy) copy accepts writes.

use super::{Accepts, Intent, Survey};
use crate::storage::DraftError;
use crate::storage::manifest::Manifest;

/// The use of a directory, as far as its manifests show it.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum DirectoryUse {
    /// No backup has written the directory, or a writer has continued it since.
    #[default]
    Original,
    /// A backup has written all journals, and no writer has continued any.
    Backup,
    /// A backup has written the directory, but it has no valid manifest.
    Unknown,
}

impl DirectoryUse {
    /// Judges a directory that a backup has written, by all its valid manifests.
    pub fn after_backup(manifests: impl Iterator<Item = Manifest>) -> Self {
        let mut found = Self::Unknown;
        for manifest in manifests {
            if manifest.copied_from.is_none() {
                return Self::Original;
            }
            found = Self::Backup;
        }
        found
    }
}

/// The refusal to open a backup in a way that would change it.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{}", DraftError::Backup)]
#[non_exhaustive]
pub struct BackupRefusal;

impl Survey {
    /// Whether the journal belongs to a backup. A release without manifests leaves no trace of its writers, so
    /// its backups count as continued.
    #[must_use]
    pub fn is_in_backup(&self) -> bool {
        match self.directory_use {
            DirectoryUse::Original => false,
            DirectoryUse::Backup => true,
            DirectoryUse::Unknown => self.manifest_error(&[self]).is_some(),
        }
    }

    /// Checks that the caller only reads the journal, or accepts its losses, if it belongs to a backup.
    ///
    /// # Errors
    /// Refuses sessions and maintenance, which always write, and a journal that the backup does not have.
    pub fn check_backup(&self, intent: Intent) -> Result<(), BackupRefusal> {
        let writes = match intent.accepts {
            Accepts::Everything => false,
            Accepts::Lasting => true,
            Accepts::Nothing | Accepts::LostEvents => intent.is_session || self.files.is_empty(),
        };
        if writes && self.is_in_backup() { Err(BackupRefusal) } else { Ok(()) }
    }
}
