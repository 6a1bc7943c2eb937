//! Writes the new files of one journal's copy, and adds the other changes of its backup to the switch.

use std::collections::{BTreeMap, BTreeSet};
use std::io::ErrorKind;
use std::sync::Arc;

use strandline_core::base::{IoFailure, IoOperation};
use strandline_core::directory::copy::{
    Conflict, Copied, CopyPlan, Earlier, EarlierFile, Fate, KeptFile, Switch, Update,
};
use strandline_core::directory::{Survey, describe_records};
use strandline_core::storage::ScanOptions;
use strandline_core::storage::manifest::Manifest;
use strandline_core::storage::names::{self, FileName};
use strandline_core::{JournalName, SegmentFile, SegmentId};

use crate::directory::copy::alongside::Alongside;
use crate::directory::copy::backup::BackupReport;
use crate::directory::copy::compare::{compare_records, is_equal, recognise};
use crate::directory::copy::destination::Destination;
use crate::directory::copy::error::BackupError;
use crate::directory::copy::quick::counts_as_equal;
use crate::directory::files::contents::{contents_of, is_linked};
use crate::directory::files::listing::{ListingError, entries, files_of_backup};
use crate::directory::files::manifest::read_manifest;
use crate::directory::inspect::segment_reader::Target;
use crate::directory::inspect::{Inspection, Skipped, inspect_at_rest};
use crate::disk::failure::failed;
use crate::disk::transfer::FileRange;
use crate::disk::whole_file::{create_anew, read_whole, write_synced};
use crate::disk::{Access, Disk};

/// One attempt of a backup or a restore, before its switch.
pub(super) struct Stage<'a> {
    pub(super) to: &'a Destination,
    /// The destination, which is listed only once.
    pub(super) earlier: Arc<dyn Disk>,
    /// The original.
    pub(super) from: Arc<dyn Disk>,
    /// The disk through which the original was scanned.
    pub(super) scanned: &'a Alongside,
    /// Whether sealed segments are compared only by their ends.
    pub(super) is_quick: bool,
    /// The segments that count as equal by their ends, and that this attempt has not written.
    pub(super) skipped: Skipped,
    pub(super) switch: Switch,
    /// Changes of the earlier backup that the user should know.
    pub(super) notes: Vec<String>,
    /// The files of the backup that may still have erased payloads.
    pub(super) unreached: Vec<String>,
}

/// The result of [`Stage::add_kept`].
#[derive(Default)]
struct StagedKept {
    copied_bytes: u64,
    /// The files that the backup will have as the original has them.
    equal: BTreeSet<String>,
}

/// The result of [`Stage::add`].
pub(super) struct StagedJournal {
    pub(super) report: BackupReport,
    /// The number of oldest segments that the backup already had.
    pub(super) unchanged_segments: usize,
}

/// Copies the first `len` bytes of a file and then `end` to a durable file with the same name. Returns its
/// length.
pub(super) fn copy_file(
    from: &dyn Disk,
    name: &str,
    len: u64,
    end: &[u8],
    to: &dyn Disk,
) -> Result<u64, IoFailure> {
    let copy = create_anew(to, name)?;
    let file = &from.open(name, Access::Read).map_err(failed(IoOperation::Open))?;
    FileRange { disk: from, file, offset: 0, len }.copy_to(to, &copy)?;
    write_synced(to, &copy, len, end)?;
    Ok(len + end.len() as u64)
}

/// Returns the lengths of a journal's trimmed segments that were kept.
pub(crate) fn kept_files(
    disk: &dyn Disk,
    name: &JournalName,
) -> Result<BTreeMap<SegmentId, u64>, ListingError> {
    let files = entries(disk)?.into_iter().filter(|entry| entry.is_file);
    let kept = files.filter_map(|entry| match FileName::of(&entry.name) {
        FileName::Kept(journal, segment) if journal == *name => Some((segment, entry.len)),
        _ => None,
    });
    Ok(kept.collect())
}

impl Stage<'_> {
    /// Writes the files of a journal that the earlier backup lacks, and adds its outdated files to the switch.
    pub(super) fn add<F: Copied>(
        &mut self,
        survey: &Survey,
        source: &mut Inspection<F>,
        plan: &mut CopyPlan,
    ) -> Result<StagedJournal, BackupError> {
        // The scan is over, so further reads need not pass through `Alongside`. The view must include trimmed
        // records, because the files that are compared still contain them.
        source.disk = Arc::clone(&self.from);
        source.view = source.view.clone().with_trimmed();
        let name = &survey.name;
        let staging = self.to.staging();

        let earlier = self.read_earlier(name, source, plan)?;
        let path = self.to.path.clone();
        let journal = name.clone();
        let update = plan.update(survey, &earlier).map_err(|conflict| match conflict {
            Conflict::OtherHistory => BackupError::Occupied { path, journal },
            Conflict::InUse => BackupError::Original { path },
            Conflict::LastCopy(records) => BackupError::LastCopy { path, journal, records },
            Conflict::Erased(seq) => BackupError::Erased { path, journal, seq },
        })?;

        let parts = &plan.parts;
        let mut report = BackupReport {
            segments: parts.segments.len(),
            bytes: 0,
            copied_bytes: 0,
            removed: update.leaving.len(),
            end: parts.end,
        };
        let mut unchanged_segments = parts.segments.len();
        for (index, (segment, len)) in parts.segments.iter().copied().enumerate() {
            let is_last = index + 1 == parts.segments.len();
            let mark: &[u8] = match &parts.mark {
                Some((_, mark)) if is_last => mark,
                _ => &[],
            };
            report.bytes += len + mark.len() as u64;

            let position = earlier.files.binary_search_by_key(&segment, |file| file.id);
            let is_unchanged = position.is_ok_and(|position| earlier.files[position].is_current);
            if !is_unchanged {
                unchanged_segments = unchanged_segments.min(index);
                let file_name = name.segment_file(segment);
                self.skipped.remove(&file_name);
                let copied = copy_file(&*source.disk, &file_name, len, mark, &staging);
                report.copied_bytes += copied.map_err(|failure| BackupError::Copy { segment, failure })?;
            }
        }

        let mut leaving = update.leaving.iter().copied().collect();
        let kept = self.add_kept::<F>(&source.disk, name, &mut leaving)?;
        report.copied_bytes += kept.copied_bytes;
        self.add_leaving(name, leaving);
        self.add_unreached(name, &earlier, kept.equal, plan)?;
        self.write(&Manifest::file_name(name), &plan.manifest.encode_file())?;
        self.add_notes(name, source, &update);
        Ok(StagedJournal { report, unchanged_segments })
    }

    /// Finds the files of the earlier backup that an erasure of the original does not reach.
    fn add_unreached(
        &mut self,
        name: &JournalName,
        earlier: &Earlier,
        mut equal: BTreeSet<String>,
        plan: &mut CopyPlan,
    ) -> Result<(), BackupError> {
        let Some(erasure) = &mut plan.manifest.erasure else { return Ok(()) };
        equal.extend(plan.parts.segments.iter().map(|(id, _)| name.segment_file(*id)));
        let before = entries(&*self.earlier).map_err(ListingError::from)?;
        let after = before
            .iter()
            .filter(|entry| entry.is_file)
            .filter_map(|entry| self.switch.name_after(&entry.name));
        let is_own =
            |file: &&str| !equal.contains(*file) && !matches!(FileName::of(file), FileName::Staged(_));
        let earlier = earlier.manifest.as_ref().and_then(|manifest| manifest.erasure);
        let own = after.filter(is_own).map(|file| (file, contents_of(&*self.to.disk, file, name)));
        self.unreached.extend(erasure.reach_backup(earlier, own));
        Ok(())
    }

    /// Warns if replacing a file of the backup leaves its erased payloads under another name.
    fn note_link(&mut self, name: &str, file: &EarlierFile) {
        if file.lacks_erasure && is_linked(&*self.to.disk, name) == Ok(true) {
            self.notes.push(format!(
                "{name} was a symbolic or hard link, so the erased payloads remain under its other name; delete that file"
            ));
        }
    }

    fn add_notes<F: Copied>(&mut self, name: &JournalName, source: &Inspection<F>, update: &Update) {
        if let Some(records) = &update.rescued {
            let first = records.start;
            let last = records.end.previous();
            self.notes.push(format!(
                "journal `{name}`: the backup keeps records {first} to {last}, which the original has lost"
            ));
        }
        if let Some(records) = &update.dropped
            && source.view.segments().any(|segment| segment.layout().has_tags())
        {
            self.notes.push(format!(
                "journal `{name}`: this update has dropped {} from the backup, as the original has done; the journal has tags, so queries and decisions may need these events. Keep any older copy as their archive",
                describe_records(records)
            ));
        }
    }

    /// Lets other journals of the backup stand alone, because this copy updates only a part of it.
    pub(super) fn untie<'a>(&self, others: impl Iterator<Item = &'a JournalName>) -> Result<(), BackupError> {
        for name in others {
            if let Some(Ok(mut manifest)) = read_manifest(&*self.to.disk, name).map_err(self.to.failed())?
                && manifest.part.is_some()
            {
                manifest.part = None;
                self.write(&Manifest::file_name(name), &manifest.encode_file())?;
            }
        }
        Ok(())
    }

    pub(super) fn write(&self, name: &str, bytes: &[u8]) -> Result<(), BackupError> {
        let staging = self.to.staging();
        let file = create_anew(&staging, name).map_err(self.to.failed())?;
        write_synced(&staging, &file, 0, bytes).map_err(self.to.failed())
    }

    /// Whether the earlier backup has stored the path of this original as its source.
    pub(super) fn has_same_path(&self) -> bool {
        let Some(source) = &self.to.source else { return false };
        let stored = read_whole(&*self.to.disk, names::SOURCE, source.len() as u64 + 1);
        matches!(stored, Ok(Some(stored)) if stored == *source)
    }

    fn read_earlier<F: Copied>(
        &mut self,
        name: &JournalName,
        source: &Inspection<F>,
        plan: &CopyPlan,
    ) -> Result<Earlier, BackupError> {
        let to = &*Arc::clone(&self.earlier);
        let listed = Survey::new(name.clone(), files_of_backup(to, name)?.listing, None).files;
        let mut files = Vec::new();
        for (index, file) in listed.iter().copied().enumerate() {
            let file_name = name.segment_file(file.id);
            let next = listed.get(index + 1).map(|next| next.id.0);
            let is_skipped = self.skipped.contains(&file_name);
            let equal = if is_skipped { file.len } else { self.scanned.equal_bytes(&file_name) };
            let compared = match recognise::<F>(plan, to, &file_name, file, equal) {
                Some(known) => known,
                None => compare_records(source, to, &file_name, file, next)?,
            };
            self.note_link(&file_name, &compared);
            files.push(compared);
        }

        let manifest = read_manifest(to, name).map_err(self.to.failed())?.and_then(Result::ok);
        let has_kept = !kept_files(to, name)?.is_empty() || !kept_files(&*source.disk, name)?.is_empty();
        Ok(Earlier { manifest, files, has_same_path: self.has_same_path(), has_kept })
    }

    /// Copies the trimmed segments that the journal has kept.
    fn add_kept<F: Copied>(
        &mut self,
        from: &Arc<dyn Disk>,
        name: &JournalName,
        leaving: &mut BTreeMap<SegmentId, Fate>,
    ) -> Result<StagedKept, BackupError> {
        let to = &*self.to.disk;
        let mut staged = StagedKept::default();
        for (id, len) in kept_files(&**from, name)? {
            let segment = name.segment_file(id);
            let not_copied = |failure| BackupError::Copy { segment: id, failure };
            let kept = FileName::Kept(name.clone(), id).to_string();
            if !leaving.contains_key(&id) {
                let is_skipped = self.is_quick && counts_as_equal(&**from, to, name, &kept);
                if is_skipped || is_equal(&**from, &kept, len, to).map_err(not_copied)? {
                    staged.equal.insert(kept);
                    continue;
                }
            }

            let mut source =
                inspect_at_rest::<F>(Arc::clone(from), Target::File(kept.clone()), ScanOptions::default())?;
            source.view = source.view.with_trimmed();
            let ours = KeptFile { is_sound: source.is_sound(), end: source.report.end };
            let mut copies = Vec::new();
            // The backup may also have the segment under the name that it had before its trim.
            let leaving_name = leaving.contains_key(&id).then_some(&segment);
            for copy in [&kept].into_iter().chain(leaving_name) {
                match to.open(copy, Access::Read).and_then(|file| to.len(&file)) {
                    Ok(len) => {
                        let compared = compare_records(&source, to, copy, SegmentFile { id, len }, None)?;
                        self.note_link(copy, &compared);
                        copies.push(compared);
                    }
                    Err(error) if error.kind() == ErrorKind::NotFound => {}
                    Err(error) => return Err(self.to.failed()(failed(IoOperation::Open)(error))),
                }
            }

            if let Some(seq) = copies.iter().find_map(|copy| copy.only_erased_here) {
                return Err(BackupError::Erased { path: self.to.path.clone(), journal: name.clone(), seq });
            }

            // This is the fate of the backup's copies, if any. `Remove` lets the original's file replace them.
            let fate = ours.fate_of(&copies);
            if fate == Fate::Remove {
                staged.copied_bytes +=
                    copy_file(&**from, &kept, len, &[], &self.to.staging()).map_err(not_copied)?;
                staged.equal.insert(kept.clone());
            }
            leaving.entry(id).and_modify(|planned| *planned = fate);
            if fate != Fate::Remove {
                self.notes.push(format!(
                    "{kept} is corrupt or differs from its earlier copy, which stays in the backup"
                ));
            } else if !ours.is_sound {
                self.notes.push(format!("{kept} is corrupt, and was copied as it is"));
            }
        }
        Ok(staged)
    }

    fn add_leaving(&mut self, name: &JournalName, leaving: BTreeMap<SegmentId, Fate>) {
        for (id, fate) in leaving {
            let file = name.segment_file(id);
            let old = FileName::Kept(name.clone(), id).to_string();
            let unproven = FileName::Unproven(&file).to_string();
            let to = match fate {
                Fate::Remove => None,
                Fate::Archive if matches!(read_whole(&*self.to.disk, &old, 0), Ok(None)) => Some(old),
                Fate::Archive | Fate::SetAside => {
                    self.notes.push(format!("the original lacks {file}, and nothing proves that it was trimmed, so the backup has renamed its copy; delete {unproven} there if you do not need it"));
                    Some(unproven)
                }
            };
            self.switch.add(file, to);
        }
    }
}
