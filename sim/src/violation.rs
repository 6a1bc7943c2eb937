//! The checks of the simulator, and the report of a check that failed.

use std::fmt;

use crate::disk::Survivors;
use crate::journal::workload::{Script, Settings};

/// The checks of the oracle. Each one is a promise of the journal.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum Check {
    /// Records that were acknowledged as written survive a process kill. Those acknowledged as durable also
    /// survive a power loss.
    AcknowledgedIsRecovered,
    /// The recovered records are a prefix of the submitted ones, byte for byte.
    RecoveredIsSubmittedPrefix,
    /// A record that was rolled back or truncated never reappears, even after another crash.
    NothingUndead,
    /// A sequence number is reused only after its record was rolled back or truncated. The logical start,
    /// which is the number of the oldest record that was not trimmed, never moves back.
    NumbersNeverRestart,
    /// A second opening finds nothing to truncate and changes nothing.
    SecondOpenIsClean,
    /// An opening never refuses a journal, or reports missing records, only because of a crash.
    NeverRefusedAfterPlainCrash,
    /// If the journal refuses to open, it has changed no byte of any file.
    RefusalChangesNothing,
    /// A reader that requests durable records gets all of them, and none that a crash can lose.
    ReadersSeeOnlyDurable,
    /// Every way to read the files finds the same records: the scan, the recovery and the cursor. The scan
    /// and the recovery also reach the same verdict on invalid bytes.
    EveryReaderAgrees,
    /// If the journal announces a commit as written or durable, the announced end covers all records of this
    /// commit and of earlier commits. A rollback discards no acknowledged record.
    WatermarkCoversCommit,
    /// The journal waits for at most three disk operations at the same time: one preallocation, one removal
    /// and one other operation.
    EffectsAreBounded,
    /// A close completes and leaves every record durable.
    CloseCompletes,
    /// Every append and every opening succeeds, unless the disk fails or has too little space.
    WorkCompletes,
    /// If a record was durable before the newest commit, the files prove this. The proof is a mark, which
    /// states the durable end, or a later segment.
    DurableIsProven,
    /// The journal refuses to open if a record is corrupt that was provably durable. If it truncates other
    /// records, it reports this.
    DamageIsNoticed,
    /// The verdict on a forged mark is the one that the table in `core/FORMAT.md` lists.
    VerdictIsTheTables,
    /// No code under test panics.
    NeverPanics,
}

impl Check {
    /// All checks.
    pub const ALL: [Self; 17] = [
        Self::AcknowledgedIsRecovered,
        Self::RecoveredIsSubmittedPrefix,
        Self::NothingUndead,
        Self::NumbersNeverRestart,
        Self::SecondOpenIsClean,
        Self::NeverRefusedAfterPlainCrash,
        Self::RefusalChangesNothing,
        Self::ReadersSeeOnlyDurable,
        Self::EveryReaderAgrees,
        Self::WatermarkCoversCommit,
        Self::EffectsAreBounded,
        Self::CloseCompletes,
        Self::WorkCompletes,
        Self::DurableIsProven,
        Self::DamageIsNoticed,
        Self::VerdictIsTheTables,
        Self::NeverPanics,
    ];

    /// The name of the check in reports.
    #[must_use]
    pub const fn name(self) -> &'static str {
        match self {
            Self::AcknowledgedIsRecovered => "acknowledged_is_recovered",
            Self::RecoveredIsSubmittedPrefix => "recovered_is_submitted_prefix",
            Self::NothingUndead => "nothing_undead",
            Self::NumbersNeverRestart => "numbers_never_restart",
            Self::SecondOpenIsClean => "second_open_is_clean",
            Self::NeverRefusedAfterPlainCrash => "verdict_is_never_refuse_after_plain_crash",
            Self::RefusalChangesNothing => "refusal_changes_nothing",
            Self::ReadersSeeOnlyDurable => "readers_see_only_durable",
            Self::EveryReaderAgrees => "every_reader_agrees",
            Self::WatermarkCoversCommit => "watermark_covers_commit",
            Self::EffectsAreBounded => "effects_are_bounded",
            Self::CloseCompletes => "close_completes",
            Self::WorkCompletes => "work_completes",
            Self::DurableIsProven => "durable_is_proven",
            Self::DamageIsNoticed => "damage_is_noticed",
            Self::VerdictIsTheTables => "verdict_is_the_tables",
            Self::NeverPanics => "never_panics",
        }
    }

    /// Returns the report of a violation of this check.
    pub(crate) fn broken(self, detail: impl Into<String>) -> Broken {
        Broken { check: self, detail: detail.into() }
    }
}

impl fmt::Display for Check {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.name())
    }
}

/// A failed check.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{check}: {detail}")]
pub struct Broken {
    /// The check that failed.
    pub check: Check,
    /// The expected and the actual result.
    pub detail: String,
}

/// The reason why a simulated machine cannot continue.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub(crate) enum Stop {
    /// A check failed.
    #[error(transparent)]
    Broken(#[from] Broken),
    /// The disk had lost or misplaced writes, but reported them as successful. The journal correctly refused
    /// its files.
    #[error("the journal refused its files, because the disk had lost or misplaced writes")]
    Refused,
}

/// The way in which a machine crashed.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Loss {
    /// The process was killed. The operating system kept running.
    Kill,
    /// The power was lost. These unsynced changes survived.
    Power(Survivors),
}

impl fmt::Display for Loss {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Kill => f.write_str("kill"),
            Self::Power(survivors) => write!(f, "power loss, survivors {survivors}"),
        }
    }
}

/// A crash that the explorer added to the script.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct CrashPoint {
    /// The number of disk steps, which are calls and written bytes, between the start of the machine and the
    /// crash.
    pub step: u64,
    /// The way in which the machine crashed.
    pub loss: Loss,
}

/// A check that failed, with all that is needed to reproduce it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Violation {
    /// The parameters of the run.
    pub settings: Settings,
    /// The script of the run.
    pub script: Script,
    /// The index of the operation in which the check failed, or the length of the script for the final close.
    pub operation: usize,
    /// The crashes that the explorer added. The first one interrupted the script. Each later one interrupted
    /// the recovery from the crash before it. Empty if the check failed in the script itself.
    pub crashes: Vec<CrashPoint>,
    /// The check that failed.
    pub broken: Broken,
}

impl Violation {
    /// Returns the command that reproduces the violation.
    #[must_use]
    pub fn replay(&self) -> String {
        let Self { settings, script, .. } = self;
        format!("cargo run --profile sim -p strandline-sim -- --seed {} --script \"{script}\"", settings.seed)
    }
}

impl std::error::Error for Violation {}

impl fmt::Display for Violation {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        writeln!(f, "violation of {}", self.broken.check)?;
        writeln!(f, "  {}", self.broken.detail)?;
        let operation = self.script.operations.get(self.operation);
        let operation = operation.map_or("the final close".to_owned(), ToString::to_string);
        writeln!(f, "  in operation {} ({operation})", self.operation)?;
        for (depth, crash) in self.crashes.iter().enumerate() {
            writeln!(f, "  crash {} at step {}: {}", depth + 1, crash.step, crash.loss)?;
        }
        write!(f, "  replay: {}", self.replay())
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::journal::workload::Script;

    #[test]
    fn every_check_has_its_own_name() {
        let names: std::collections::BTreeSet<&str> = Check::ALL.iter().map(|check| check.name()).collect();
        assert_eq!(names.len(), Check::ALL.len());
    }

    #[test]
    fn a_violation_prints_its_operation_and_a_replay_command() {
        let violation = Violation {
            settings: Settings::from_seed(5, true),
            script: "append:3 drain".parse::<Script>().unwrap(),
            operation: 1,
            crashes: vec![CrashPoint { step: 9, loss: Loss::Power(Survivors::Prefix(2)) }],
            broken: Check::NothingUndead.broken("record 4 is back"),
        };
        let text = violation.to_string();
        for part in [
            "violation of nothing_undead",
            "record 4 is back",
            "operation 1 (drain)",
            "crash 1 at step 9: power loss, survivors prefix:2",
            "--seed 5 --script \"append:3 drain\"",
        ] {
            assert!(text.contains(part), "{part:?} in {text}");
        }
        assert!(text.ends_with(&violation.replay()));
    }
}
