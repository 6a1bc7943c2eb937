//! Writes the new files of an erasure, and switches to them.

use std::ops::Range;
use std::sync::Arc;

use strandline_core::base::{IoCause, IoFailure, IoOperation, Verify};
use strandline_core::directory::copy::Switch;
use strandline_core::directory::{Accepts, Intent};
use strandline_core::storage::manifest::Manifest;
use strandline_core::storage::names::FileName;
use strandline_core::storage::side::Identify;
use strandline_core::store::erase::{Contents, Rewriter, Stamp, Unerasable};
use strandline_core::{Config, EventFraming, SegmentId, Seq, View};

use super::error::EraseError;
use super::search::{ErasePreview, ScannedFile, scan};
use crate::directory::copy::stage::kept_files;
use crate::directory::files::contents::settle_removals;
use crate::directory::files::listing::entries;
use crate::directory::files::switch::{Staging, finish_switch};
use crate::directory::inspect::segment_reader::{SegmentReader, Target};
use crate::directory::open::open_journal;
use crate::disk::failure::failed;
use crate::disk::transfer::write_all;
use crate::disk::whole_file::{create_anew, write_synced};
use crate::disk::{Access, Disk};

impl ErasePreview {
    /// Erases the payloads, and returns the numbers of the notices. The caller must have been the only writer since the
    /// search. `config` has the seed and the time, and `identify` recognises CloudEvents.
    ///
    /// If an earlier erasure was interrupted, this completes it.
    ///
    /// # Errors
    /// Returns an [`EraseError`] if the disk fails.
    pub fn erase(
        &self,
        disk: &Arc<dyn Disk>,
        config: &Config,
        identify: Identify,
    ) -> Result<Range<Seq>, EraseError> {
        finish_switch(&**disk)?;
        disk.sweep();
        let staging = Staging(Arc::clone(disk));
        staging.clear()?;
        if self.plan.is_done() {
            // A torn tail may repeat a payload.
            if self.has_torn_tail {
                self.recover(disk, config)?;
            } else {
                self.sync_newest(&**disk)?;
            }
            self.remove_leftovers(&**disk, &[], &Switch::default())?;
            return Ok(self.end..self.end);
        }

        let (manifest, view) = self.recover(disk, config)?;
        let files = self.recovered_files(&**disk, &view)?;
        let stamp = Stamp::new(manifest, config.salt_seed, config.opened_at, identify);
        self.stage_and_switch(&staging, &files, stamp).inspect_err(|_| _ = staging.clear())
    }

    /// Opens and closes the journal, and returns its manifest and its segments.
    fn recover(
        &self,
        disk: &Arc<dyn Disk>,
        config: &Config,
    ) -> Result<(Manifest, View<EventFraming>), EraseError> {
        // The search has verified all events.
        let config =
            Config { verify: Verify::Tail, index_events: false, preallocate_bytes: 0, ..config.clone() };
        let intent = Intent::new(Accepts::Nothing);
        let mut journal = open_journal::<EventFraming>(disk, &self.journal, config, intent)?;
        journal.close().map_err(|poison| poison.failure)?;
        // Opening tolerates a disk without room for the manifest.
        journal.performer.note(|_| {})?;
        let manifest = journal.performer.stored_manifest().ok_or(Unerasable::Changed)?;
        Ok((manifest, journal.core.view().clone()))
    }

    /// An interrupted recovery may have truncated a torn tail only in the page cache.
    fn sync_newest(&self, disk: &dyn Disk) -> Result<(), IoFailure> {
        let Some(newest) = self.scanned.last() else { return Ok(()) };
        let name = self.journal.segment_file(newest.id);
        let file = disk.open(&name, Access::ReadWrite).map_err(failed(IoOperation::Open))?;
        disk.sync(&file).map_err(failed(IoOperation::Sync))
    }

    fn stage_and_switch(
        &self,
        staging: &Staging,
        files: &[ScannedFile],
        stamp: Stamp,
    ) -> Result<Range<Seq>, EraseError> {
        let disk = &staging.0;
        let mut rewritten = Vec::new();
        let mut end = self.end;
        for file in files {
            if self.plan.rewrites(&file.name, &file.segment, file.is_newest)? {
                end = self.stage_file(staging, &stamp, file)?;
                rewritten.push(file.segment.id);
            }
        }
        let manifest = create_anew(staging, &Manifest::file_name(&self.journal))?;
        write_synced(staging, &manifest, 0, &stamp.into_manifest(end).encode_file())?;
        drop(manifest);

        let mut switch = Switch::default();
        staging.add_to(&mut switch)?;
        self.remove_leftovers(&**disk, &rewritten, &switch)?;
        staging.commit(&switch).map_err(EraseError::Unfinished)?;
        Ok(self.end..end)
    }

    /// Returns the files as the recovery has left them. It may have repaired the newest one, and finished a trim.
    fn recovered_files(
        &self,
        disk: &dyn Disk,
        view: &View<EventFraming>,
    ) -> Result<Vec<ScannedFile>, EraseError> {
        let searched = |id| match self.scanned.binary_search_by_key(&id, |segment| segment.id) {
            Ok(index) => Ok(self.scanned[index]),
            Err(_) => Err(Unerasable::Changed),
        };
        let mut files = Vec::new();
        for id in kept_files(disk, &self.journal)?.into_keys() {
            let name = FileName::Kept(self.journal.clone(), id).to_string();
            files.push(ScannedFile { name, segment: searched(id)?, is_newest: false });
        }

        let newest = view.segments().last().ok_or(Unerasable::Changed)?;
        // A quick scan does not know where the frames of a sealed segment end.
        for sealed in view.segments().filter(|segment| segment.id() != newest.id()) {
            let name = self.journal.segment_file(sealed.id());
            files.push(ScannedFile { name, segment: searched(sealed.id())?, is_newest: false });
        }
        if newest.end() != self.end {
            return Err(Unerasable::Changed.into());
        }
        let name = self.journal.segment_file(newest.id());
        files.push(ScannedFile { name, segment: newest.into(), is_newest: true });
        Ok(files)
    }

    /// Writes the new version of a file, and verifies it. Returns the end of its events.
    fn stage_file(&self, staging: &Staging, stamp: &Stamp, old: &ScannedFile) -> Result<Seq, EraseError> {
        let target = Target::File(old.name.clone());
        let mut reader = SegmentReader::new(Arc::clone(&staging.0), target.clone());
        let file = create_anew(staging, &old.name)?;

        let mut rewriter = Rewriter::new(&self.plan, stamp, &old.segment);
        while let Some(request) = rewriter.next_read() {
            let (offset, bytes) = rewriter.rewrite(reader.peek(request)?)?;
            write_all(staging, &file, offset, bytes)?;
        }
        while old.is_newest
            && let Some((offset, bytes)) = rewriter.next_notice()?
        {
            write_all(staging, &file, offset, bytes)?;
        }

        // The disk writes the last bytes during this scan.
        let staged: Arc<dyn Disk> = Arc::new(staging.clone());
        let end = rewriter.confirm(&scan(&staged, target, |_| Ok(()))?)?;
        staging.sync(&file).map_err(failed(IoOperation::Sync))?;
        Ok(end)
    }

    /// Durably removes the files that could reveal a payload, and that the switch does not replace.
    fn remove_leftovers(
        &self,
        disk: &dyn Disk,
        rewritten: &[SegmentId],
        switch: &Switch,
    ) -> Result<(), EraseError> {
        for entry in entries(disk)? {
            let name = entry.name.as_str();
            let is_new = switch.name_after(name) != Some(name);
            if !is_new && Contents::of(name, &self.journal).is_removed(rewritten) {
                disk.remove(name).map_err(failed(IoOperation::Remove))?;
            }
        }
        if settle_removals(disk)?.is_empty() {
            return Ok(());
        }
        Err(IoFailure::new(IoOperation::Remove, IoCause::InUse).into())
    }
}
