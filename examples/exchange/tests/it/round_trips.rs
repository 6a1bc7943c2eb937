//! Messages survive encoding and decoding.

use proptest::collection::vec;
use proptest::prelude::{ProptestConfig, Strategy, any, prop_assert, prop_assert_eq, prop_oneof, proptest};
use proptest::sample::Index;
use proptest::test_runner::RngSeed;
use strandline_exchange::{Command, Event, ExchangeSetup, Halt, Instrument};

use crate::material::{LONGEST, command, event, material, setup};

const HEADER: usize = 8;

fn config() -> ProptestConfig {
    ProptestConfig {
        cases: 1_000,
        rng_seed: RngSeed::Fixed(1),
        failure_persistence: None,
        ..ProptestConfig::default()
    }
}

/// Generates random bytes, random bytes after a valid header, and messages with a few changed bytes.
fn bytes() -> impl Strategy<Value = Vec<u8>> {
    let noise = || vec(any::<u8>(), 0..200);
    let header = (0..=80_u16, 0..=40_u16, noise()).prop_map(|(block_len, id, noise)| {
        let header = [block_len, id, 7_310, 0].map(u16::to_le_bytes);
        [header.as_flattened(), &noise].concat()
    });
    let changes = vec((any::<Index>(), any::<u8>()), 0..4);
    let messages = prop_oneof![
        material().prop_map(|material| command(&material).to_bytes()),
        material().prop_map(|material| event(&material).to_bytes()),
        setup().prop_map(|setup| setup.to_bytes()),
    ];
    let changed = (messages, changes, vec(any::<u8>(), 0..4)).prop_map(|(mut bytes, changes, more)| {
        for (at, to) in changes {
            let at = at.index(bytes.len());
            bytes[at] = to;
        }
        bytes.extend(more);
        bytes
    });
    prop_oneof![noise(), header, changed]
}

/// Returns the bytes that this version writes for a message: its own header, the known part of the block, and
/// the texts.
fn known_part(bytes: &[u8], block_len: u16, written: usize) -> Vec<u8> {
    let given = usize::from(u16::from_le_bytes([bytes[0], bytes[1]]));
    let known = usize::from(block_len);
    let header = [&block_len.to_le_bytes()[..], &bytes[2..6], &[0, 0]].concat();
    let texts = &bytes[HEADER + given..][..written - HEADER - known];
    [&header, &bytes[HEADER..HEADER + known], texts].concat()
}

proptest! {
    #![proptest_config(config())]

    #[test]
    fn a_command_decodes_to_itself(material in material()) {
        let command = command(&material);
        let bytes = command.to_bytes();
        prop_assert_eq!(Command::decode(&bytes), Ok(command));
        let mut appended = b"before".to_vec();
        command.encode(&mut appended);
        prop_assert_eq!(appended, [b"before", &bytes[..]].concat());
    }

    #[test]
    fn an_event_decodes_to_itself(material in material()) {
        let event = event(&material);
        let bytes = event.to_bytes();
        prop_assert_eq!(Event::decode(&bytes), Ok(event));
        let mut appended = b"before".to_vec();
        event.encode(&mut appended);
        prop_assert_eq!(appended, [b"before", &bytes[..]].concat());
    }

    #[test]
    fn a_setup_decodes_to_itself(setup in setup()) {
        prop_assert_eq!(ExchangeSetup::decode(&setup.to_bytes()), Ok(setup));
    }

    #[test]
    fn decoded_bytes_encode_to_themselves(bytes in bytes()) {
        let (command, event) = (Command::decode(&bytes), Event::decode(&bytes));
        let setup = ExchangeSetup::decode(&bytes);
        let read = [command.is_ok(), event.is_ok(), setup.is_ok()];
        prop_assert!(read.iter().filter(|read| **read).count() <= 1, "{:?}", read);
        if let Ok(command) = command {
            let again = command.to_bytes();
            let known = known_part(&bytes, command.template().block_len, again.len());
            prop_assert_eq!(&again, &known);
            prop_assert_eq!(Command::decode(&again), Ok(command));
        }
        if let Ok(event) = event {
            let again = event.to_bytes();
            let known = known_part(&bytes, event.template().block_len, again.len());
            prop_assert_eq!(&again, &known);
            prop_assert_eq!(Event::decode(&again), Ok(event));
        }
        if let Ok(setup) = setup {
            let again = setup.to_bytes();
            // The test cannot easily find the texts if an instrument's block is longer than this version
            // writes. It then skips the comparison.
            if bytes[..2] == [16, 0] && bytes[HEADER + 16..][..2] == [28, 0] {
                prop_assert_eq!(&again, &known_part(&bytes, 16, again.len()));
            }
            prop_assert_eq!(ExchangeSetup::decode(&again), Ok(setup));
        }
    }
}

#[test]
fn the_longest_text_and_the_most_instruments_decode() {
    let wide = "\u{800}".repeat(LONGEST / 3) + &"x".repeat(LONGEST % 3);
    for longest in ["x".repeat(LONGEST), wide, "\0".repeat(LONGEST)] {
        assert_eq!(longest.len(), LONGEST);
        let halt = Command::Halt(Halt { instrument: 1, reason: &longest });
        assert_eq!(Command::decode(&halt.to_bytes()), Ok(halt));
    }
    let setup = many(65_534);
    assert_eq!(ExchangeSetup::decode(&setup.to_bytes()), Ok(setup));
}

#[test]
#[should_panic(expected = "a text of 65535 bytes is too long for a message")]
fn a_text_that_is_too_long_panics() {
    let longer = "x".repeat(LONGEST + 1);
    let bytes = Command::Halt(Halt { instrument: 1, reason: &longer }).to_bytes();
    assert_eq!(bytes.len(), 0, "the text was truncated");
}

#[test]
#[should_panic(expected = "a setup can have at most 65,534 instruments")]
fn a_setup_with_too_many_instruments_panics() {
    assert_eq!(many(65_535).to_bytes().len(), 0, "instruments were left out");
}

fn many(count: u32) -> ExchangeSetup {
    let instruments = (0..count).map(|instrument| Instrument {
        instrument,
        reference: 0,
        band: 0,
        tick: 1,
        lot: 1,
        symbol: String::new(),
    });
    ExchangeSetup { time: 0, opens_at: 0, closes_at: 1, instruments: instruments.collect() }
}
