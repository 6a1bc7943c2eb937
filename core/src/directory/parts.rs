//! Ties the journals of a backup together, so that half a transfer cannot pass for a backup.
//!
//! Each manifest names the next journal, and the last one names the first. So any journal that has arrived leads to
//! one that has not. A list in each manifest would grow with the square of the number of journals.
//!
//! A separate list would not do either, because that file can be the one that a transfer leaves out.

use alloc::collections::BTreeSet;
use alloc::vec::Vec;
use core::hash::Hasher as _;

use siphasher::sip::SipHasher13;

use super::{Fault, FaultKind, Survey};
use crate::JournalName;
use crate::storage::manifest::{Manifest, Part};

/// Lets the manifests of all journals of a new backup state that they belong together.
pub fn tie(journals: &mut [(&JournalName, &mut Manifest)]) {
    let mut digest = SipHasher13::new();
    for (name, manifest) in &*journals {
        digest.write(name.as_str().as_bytes());
        let history = manifest.history.current().map_or(0, |id| id.0);
        for number in [0, manifest.end.get(), history] {
            digest.write(&number.to_le_bytes());
        }
    }

    let names = Vec::from_iter(journals.iter().map(|(name, _)| *name));
    for ((name, manifest), next) in journals.iter_mut().zip(names.iter().cycle().skip(1)) {
        manifest.part = (name != next).then(|| Part { backup: digest.finish(), next: (*next).clone() });
    }
}

/// Returns a fault for each journal if the directory mixes backups, or lacks a journal. It needs all surveys.
/// `is_backup` states that a backup has written the directory, and not a person who has put manifests back.
///
/// The first writer checks a backup as a whole. From then on, its journals change independently.
#[must_use]
pub fn judge_parts(surveys: &[&Survey], is_backup: bool) -> Vec<Fault> {
    let manifests = || surveys.iter().filter_map(|survey| survey.manifest());
    let has_had_writer = manifests().any(|manifest| manifest.copied_from.is_none());
    if has_had_writer {
        return Vec::new();
    }

    let parts = || manifests().filter_map(|manifest| manifest.part.as_ref());
    let backup = parts().next().map(|part| part.backup);
    let is_other = |survey: &&&Survey| match (&survey.manifest, &survey.extent) {
        (Some(Ok(manifest)), extent) => {
            manifest.part.as_ref().map(|part| part.backup) != backup
                || is_backup && extent.as_ref().is_some_and(|extent| extent.end > manifest.end)
        }
        (None, Some(extent)) => backup.is_some() && extent.oldest < extent.end,
        // A corrupt manifest is a fault by itself.
        _ => false,
    };

    let with_manifest = surveys.iter().filter(|survey| survey.manifest.is_some());
    let names = BTreeSet::from_iter(with_manifest.map(|survey| &survey.name));
    let absent = parts().map(|part| &part.next).find(|next| !names.contains(next));
    let wrong = absent.or_else(|| surveys.iter().find(is_other).map(|survey| &survey.name));
    let Some(wrong) = wrong else { return Vec::new() };
    names
        .into_iter()
        .map(|name| Fault { journal: name.clone(), kind: FaultKind::PartOfBackup(wrong.clone()) })
        .collect()
}
