//! The saved state of the exchange, and its descriptions.

use serde_json::Value;
use strandline::session::{INPUT, Session, SessionSettings, replay_check};
use strandline::{Directory, Events, Part};
use strandline_core::{Engine, Seq};
use strandline_exchange::{
    Command, Event, Exchange, PlaceOrder, Refusal, Rules, SetupError, Tick, TimeInForce, Workload,
};
use tempfile::TempDir;

use crate::floor::{HOUR, buy, setup};
use crate::program::Place;
use crate::recorded::{records, trade};
use crate::samples::{commands, events};

fn saved(engine: &Exchange) -> Vec<Vec<u8>> {
    let mut pieces = Vec::new();
    engine.save(&mut |piece| pieces.push(piece.to_vec()));
    pieces
}

fn restored(setup: &[u8], pieces: &[Vec<u8>]) -> Result<Exchange, SetupError> {
    let mut engine = Exchange::start(setup)?;
    pieces.iter().try_for_each(|piece| engine.restore(piece))?;
    Ok(engine)
}

fn apply(engine: &mut Exchange, seq: u64, command: &[u8]) -> Vec<Vec<u8>> {
    let mut events = Events::default();
    engine.apply(Seq::new(seq), command, &mut events);
    events.iter().map(<[u8]>::to_vec).collect()
}

#[test]
#[cfg_attr(not(feature = "slow"), ignore = "needs the feature `slow`")]
fn restored_engines_continue_like_the_original() {
    let root = TempDir::new().unwrap();
    trade(Workload::default(), root.path());
    let setup = Workload::setup().to_bytes();
    let mut original = Exchange::start(&setup).unwrap();
    let mut copies = Vec::new();
    for (seq, command) in (1..).zip(&records(root.path(), INPUT)[1..]) {
        let expected = apply(&mut original, seq, command);
        for (after, copy) in &mut copies {
            assert!(apply(copy, seq, command) == expected, "command {seq}, restored after command {after}");
        }
        if seq % 2_500 == 0 {
            let pieces = saved(&original);
            copies.push((seq, restored(&setup, &pieces).unwrap()));
            for (after, copy) in &copies {
                assert!(saved(copy) == pieces, "the state after {seq}, restored after command {after}");
            }
        }
    }
    assert_eq!(copies.len(), 20);
}

#[test]
fn a_session_that_changes_its_rules_passes_the_replay_check() {
    let place = Place::new();
    let directory = Directory::open(&place.session).unwrap();
    let session: Session<Exchange> =
        Session::create_new(&directory, &setup().to_bytes(), SessionSettings::default()).unwrap();
    let submit = |command: Command<'_>| session.submit(&command.to_bytes()).unwrap().wait().unwrap().events;
    let large = Command::PlaceOrder(buy(1_001, 100));
    submit(Command::Tick(Tick { time: 9 * HOUR }));
    let mut refused = Vec::new();
    for command in [large, Command::Rules(Rules { version: 2 }), large, large] {
        let events = submit(command);
        refused.push(match Event::decode(events.get(0).unwrap()).unwrap() {
            Event::CommandRefused(refused) => Some(refused.refusal),
            _ => None,
        });
    }
    let too_large = Some(Refusal::QuantityTooLarge);
    assert_eq!(refused, [None, None, too_large, too_large]);
    session.close().unwrap();
    drop((session, directory));
    assert_eq!(replay_check::<Exchange>(&place.session, |_, _| {}).unwrap().events, 5);
    place.run("replay-check", &["--restore-every", "1"]).succeeds();
}

/// Returns an open exchange. A trader with an unusual name has two orders at the same price.
fn small() -> Exchange {
    let mut engine = Exchange::start(&setup().to_bytes()).unwrap();
    let trader = "a\nb, trader c: 5";
    let bid = PlaceOrder { trader, time_in_force: TimeInForce::GoodTillCancel, ..buy(5, 99) };
    let other = PlaceOrder { trader, ..buy(2, 99) };
    let commands =
        [Command::Tick(Tick { time: 9 * HOUR }), Command::PlaceOrder(bid), Command::PlaceOrder(other)];
    for (seq, command) in (1..).zip(commands) {
        apply(&mut engine, seq, &command.to_bytes());
    }
    engine
}

#[test]
fn the_state_is_described_in_one_line_for_each_piece() {
    let pieces = saved(&small());
    let described: Vec<_> =
        pieces.iter().map(|piece| Exchange::describe(Part::Piece, piece).unwrap()).collect();
    let expected = [
        "exchange: time 32400000000000, open, closes 61200000000000, trades 0, rules 1",
        "market 1: reference 100, last none, halted false",
        r"order 2: buy 5 at 99, instrument 1, arrival 2, good_till_cancel, trader a\nb, trader c: 5",
        r"order 3: buy 2 at 99, instrument 1, arrival 3, day, trader a\nb, trader c: 5",
        "market 2: reference 1000, last none, halted false",
    ];
    assert_eq!(described, expected);
    assert_eq!(saved(&restored(&setup().to_bytes(), &pieces).unwrap()), pieces);
}

#[test]
fn an_invalid_piece_is_refused() {
    for piece in [
        "",
        "order",
        "exchange: time 1, open, closes 2, trades 0",
        "exchange: time 1, ajar, closes 2, trades 0, rules 1",
        "exchange: time 1, open, closes 2, trades 0, rules 3",
        "exchange: time 18446744073709551616, open, closes 2, trades 0, rules 1",
        "market 3: reference 100, last none, halted false",
        "market 1: reference 100, last never, halted false",
        "order 4: buy 5 at 99, instrument 1, arrival 4, day",
        "order 4: buy 5 at 99, instrument 3, arrival 4, day, trader ann",
        "order 2: buy 5 at 99, instrument 1, arrival 4, day, trader ann",
        "order 4: buy 5 at 99, instrument 1, arrival 2, day, trader ann",
    ] {
        let error = small().restore(piece.as_bytes());
        assert_eq!(error, Err(SetupError::State(piece.to_string())), "{piece}");
    }
    assert!(small().restore(b"order 4: buy 5 at 99, instrument 1, arrival 4, day, trader \xff").is_err());
    small().restore(b"order 4: buy 5 at 99, instrument 1, arrival 4, day, trader ann").unwrap();
}

#[test]
fn a_corrupt_piece_never_panics() {
    let pieces = saved(&small());
    let mut refused = 0;
    for (piece, at) in (0..pieces.len()).flat_map(|piece| (0..pieces[piece].len()).map(move |at| (piece, at)))
    {
        for to in *b"0123456789- ,:\xff" {
            let mut corrupt = pieces.clone();
            corrupt[piece][at] = to;
            match restored(&setup().to_bytes(), &corrupt) {
                // The changed piece is still valid, but contains another number or name.
                Ok(engine) => assert_eq!(saved(&engine).len(), pieces.len()),
                Err(error) => {
                    assert!(matches!(error, SetupError::State(_)), "{error}");
                    refused += 1;
                }
            }
        }
    }
    assert!(refused > 1_000, "{refused}");
}

#[test]
fn the_description_of_a_message_has_all_fields() {
    let decode: [fn(&[u8]) -> Value; 2] = [
        |bytes| serde_json::to_value(Command::decode(bytes).unwrap()).unwrap(),
        |bytes| serde_json::to_value(Event::decode(bytes).unwrap()).unwrap(),
    ];
    for (part, samples, decode) in
        [(Part::Command, commands(), decode[0]), (Part::Event, events(), decode[1])]
    {
        for sample in samples {
            let text = Exchange::describe(part, &sample.bytes).unwrap();
            for (field, value) in decode(&sample.bytes).as_object().unwrap() {
                let value = value.as_str().map_or_else(|| value.to_string(), str::to_string);
                assert!(field == "message" || text.contains(&value), "{field} is missing from {text:?}");
            }
        }
        assert_eq!(Exchange::describe(part, b"no message"), None);
    }
}
