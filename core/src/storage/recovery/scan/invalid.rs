//! The steps of a scan from the first invalid byte to the verdict.

use core::ops::ControlFlow;

use super::evidence::{BadFrame, EvidenceSearch};
use super::segment::{BadHead, SegmentWalk};
use super::verdict::{Action, Diagnosis, Evidence, judge};
use super::{Progress, Proof, Refusal, Scan, ScanStage, SegmentReport, TornTail, Verdict, refuse};
use crate::{Framing, ReadRequest, SegmentFile};

impl<F: Framing> Scan<F> {
    pub(super) fn begin_search(&mut self, walk: SegmentWalk, bad: BadFrame) -> Progress {
        let file_bytes = self.file().map_or(0, |file| file.len);
        let search = EvidenceSearch::new(bad, walk.proof_criteria(), file_bytes, self.options.block_bytes);
        self.search(walk, search)
    }

    pub(super) fn search(&mut self, walk: SegmentWalk, search: EvidenceSearch) -> Progress {
        if self.may_be_written_since(&search) {
            self.reread = Some(search.bad.offset);
            return self.read_all(walk);
        }
        match search.next_offset() {
            Some(offset) => {
                self.stage = ScanStage::Search(walk, search);
                self.request_read(offset, ReadRequest::LEN_MAX)
            }
            None => self.judge_search(walk, &search),
        }
    }

    /// Whether the invalid frame must be read again, because of this race:
    ///
    /// 1. The scan reads the zeros after the last commit.
    /// 2. A writer adds a commit there, and then a mark that proves it durable.
    /// 3. The search finds that mark.
    ///
    /// So while a writer is running, a mark proves corruption only for bytes that were read after it.
    fn may_be_written_since(&self, search: &EvidenceSearch) -> bool {
        // The offsets must rise, so that the scan ends even if each read returns other bytes.
        let is_new = self.reread < Some(search.bad.offset);
        self.may_be_written() && search.proof().is_some() && is_new
    }

    fn judge_search(&mut self, walk: SegmentWalk, search: &EvidenceSearch) -> Progress {
        let next = self.files.get(self.at + 1).copied();
        let expected = walk.expected();
        let meets_successor = next.is_some_and(|next| next.id.0 == expected);
        let mut evidence = search.evidence::<F>(next.is_none(), meets_successor);
        evidence.proven_beyond |= evidence.last && search.is_proven_by_records::<F>();
        // If the invalid frame is inside an atomic batch, the whole batch is invalid, and `offset` is its
        // beginning. Zeros then mean that a record is missing, so they are not a clean end.
        let segment = search.segment();
        let offset = walk.position();
        evidence.rest_zero &= offset == search.bad.offset;

        let (diagnosis, action) = judge(&evidence, self.options.policy);
        if let Some(mark) = search.proof()
            && !walk.proof_criteria().layout.has_marks()
        {
            self.add_segment(walk, Some(diagnosis));
            return refuse(Refusal::MarkInVersion1 { segment, offset: mark.offset });
        }
        match action {
            Action::CleanEnd => self.end_of_segment(walk, Some(diagnosis)),
            Action::Truncate => {
                assert!(next.is_none() && search.proof().is_none(), "nothing proves a torn tail durable");
                let content = search.bytes_with_content();
                self.report.has_long_tail =
                    !search.bad.cut_short && content > search.bad.len.unwrap_or(0) + F::MARK_LEN as u64;
                let bytes = search.bad.offset - offset + content;
                self.add_segment(walk, Some(diagnosis));
                let tail = TornTail { segment, offset, bytes, first_lost: expected, diagnosis };
                ControlFlow::Break(Verdict::TornTail(tail))
            }
            Action::Refuse => {
                self.add_segment(walk, Some(diagnosis));
                let proof = if diagnosis == Diagnosis::ProvenDurable { search.proof() } else { None };
                refuse(Refusal::Corrupt { segment, offset, expected, diagnosis, proof })
            }
        }
    }

    /// Handles a file with an incomplete or invalid beginning.
    pub(super) fn judge_head(&mut self, file: SegmentFile, bad: BadHead, bytes: &[u8]) -> Progress {
        let last = self.at + 1 == self.files.len();
        let short = bad.invalid_at.is_none();
        let evidence = Evidence { last, short, head_invalid: !short, ..Evidence::default() };
        let (diagnosis, action) = judge(&evidence, self.options.policy);
        self.report.segments.push(SegmentReport {
            id: file.id,
            version: bad.version,
            first: file.id.0,
            end: file.id.0,
            marks: 0,
            bytes: 0,
            file_bytes: file.len,
            proof: Proof::Nothing,
            diagnosis: Some(diagnosis),
        });

        if action == Action::Truncate {
            assert!(last && short, "only the last segment can be unfinished");
            let content = bytes.iter().rposition(|byte| *byte != 0).map_or(0, |at| at as u64 + 1);
            let tail =
                TornTail { segment: file.id, offset: 0, bytes: content, first_lost: file.id.0, diagnosis };
            return ControlFlow::Break(Verdict::TornTail(tail));
        }
        let offset = bad.invalid_at.unwrap_or(file.len);
        refuse(Refusal::Corrupt { segment: file.id, offset, expected: file.id.0, diagnosis, proof: None })
    }
}
