//! Changes a summary, and then searches it and merges it into a higher one.

use std::sync::LazyLock;

use strandline::core::storage::side::SideFile;
use strandline::tools::{adopt_side_files, store_index, store_summary};
use strandline::{Disk as _, Seq, Timestamp, Verify};
use strandline_sim::disk::{DiskState, SimDisk};

use super::in_parts::{check_query, unshared};
use super::{EVENTS, SEGMENT, changed, event, name, open_with, queries};

const SEGMENT_BYTES: u64 = 5_000;
const BLOCK_LEN: usize = 512;
const NUMBERS_LEN: usize = 48;

/// At least four sealed segments, and a summary of the first two.
static SOUND: LazyLock<DiskState> = LazyLock::new(|| {
    let disk = SimDisk::new(512);
    let mut journal = open_with(&disk, Verify::Quick, SEGMENT_BYTES);
    for number in 0..EVENTS {
        let time = Timestamp::from_millis(1);
        journal.core.append(time, event(number).as_draft()).expect("the event is valid");
        if number % 25 == 24 {
            journal.drain().expect("the disk works");
        }
    }
    while store_index(&unshared(&mut journal), 0) {}
    assert!(store_summary(&unshared(&mut journal), 2));
    journal.close().expect("the disk works");
    disk.state()
});

pub(super) fn run(input: &[u8]) {
    let file_name = SideFile::Summary(1).name(&name(), SEGMENT);
    let sound = SOUND.file(&file_name).expect("the file is stored");
    let mut bytes = changed(sound, input);
    // Only a file with forged checksums may change an answer.
    let is_forged = input.len().is_multiple_of(2);
    if is_forged {
        correct_checksums(&mut bytes);
    }
    let is_sound = !is_forged || bytes == sound;

    let disk = SimDisk::from_state(SOUND.clone());
    let file = disk.remove(&file_name).and_then(|()| disk.create(&file_name));
    file.and_then(|file| disk.write_at(&file, 0, &bytes)).expect("the disk works");
    let mut journal = open_with(&disk, Verify::Quick, SEGMENT_BYTES);
    adopt_side_files(&mut journal, 0);
    let all = Seq::new(1)..journal.core.next_seq();
    for query in queries() {
        check_query(&mut journal, &query, &all, is_sound);
        while store_summary(&unshared(&mut journal), 2) {}
    }
}

fn correct_checksums(file: &mut [u8]) {
    let stamp = crc32c::crc32c(&file[..NUMBERS_LEN]);
    for (number, block) in (0u64..).zip(file.chunks_mut(BLOCK_LEN)) {
        let (content, checksum) = block.split_last_chunk_mut().expect("each block is whole");
        let place = crc32c::crc32c_append(stamp, &number.to_le_bytes());
        *checksum = crc32c::crc32c_append(place, content).to_le_bytes();
    }
}
