//! Writes a journal with an accepted loss, and a backup of it and another one. Their manifests have versions 3 and 4.

use std::process::Command;

const SCRIPT: &str = r#"
    printf '"%s"\n' first second third | strandline record damaged
    echo 1 | strandline record damaged --journal other
    LC_ALL=C sed -i s/second/broken/ damaged/event-journal-*.seg
    ! strandline salvage damaged --to lost-accepted
    strandline accept-loss lost-accepted
    strandline backup lost-accepted --to lost-backup
    rm -r damaged
"#;

fn main() {
    assert!(Command::new("sh").args(["-ec", SCRIPT]).status().is_ok_and(|status| status.success()));
}
