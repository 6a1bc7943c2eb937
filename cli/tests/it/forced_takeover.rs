//! Lets a directory take over without any servers.

use std::path::Path;

use strandline::core::cluster::{Membership, Takeover};
use strandline::tools::write_membership;
use strandline::{Directory, Seq};

/// Stores the result of a forced takeover in a directory whose events end at `end`.
pub(crate) fn force_takeover(directory: &Path, membership: Membership, end: Seq) {
    let takeover = Takeover {
        membership,
        node: "a".into(),
        is_session: false,
        is_forced: true,
        heard: vec![],
        random: 1,
    };
    let claim = takeover.of_lost_log(end).unwrap();
    write_membership(&**Directory::open(directory).unwrap().disk(), &claim.membership).unwrap();
}
