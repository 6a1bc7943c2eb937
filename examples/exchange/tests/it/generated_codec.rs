//! Compares the exchange's codec with one that `ergo-sbe` generates from the same schema, in both directions.

use proptest::collection::vec;
use proptest::prelude::{ProptestConfig, any, proptest};
use proptest::sample::Index;
use proptest::test_runner::RngSeed;
use strandline_core::sbe::SbeError;
use strandline_ergo as ergo;
use strandline_exchange::{
    CancelOrder, CancelReason, Command, CommandRefused, Event, ExchangeSetup, Halt, Halted, Instrument,
    ModifyOrder, OrderAccepted, OrderCanceled, OrderKind, OrderModified, Phase, PhaseChanged, PlaceOrder,
    Refusal, Resume, Resumed, Rules, RulesChanged, Settled, Side, Tick, TimeInForce, Trade,
};

use crate::material::{self, COMMANDS, EVENTS, command, event, material};

const HEADER: usize = 8;

/// Decodes our message with the generated codec, and compares each field. Then encodes the same fields with
/// the generated codec, and compares the bytes.
macro_rules! compare {
    ($bytes:ident is $domain:ident of $encoder:ident and $fixed:ident
     { $($field:ident: $value:expr),* } $(, $text:ident: $text_value:expr)*) => {{
        let read = ergo::$domain::try_from_slice_with_header($bytes, 0);
        assert_eq!(read, Ok(ergo::$domain { $($field: $value,)* $($text: $text_value.as_bytes().to_vec()),* }));
        // Fill the buffer, so that bytes that the generated encoder skips cannot be equal by chance.
        let mut written = vec![0xa5; $bytes.len()];
        let encoder = ergo::$encoder::try_wrap_and_apply_header(&mut written, 0).unwrap();
        let encoder = encoder.fixed(&ergo::$fixed { $($field: $value),* });
        $(let encoder = encoder.$text($text_value.as_bytes()).unwrap();)*
        assert_eq!(encoder.encoded_length() + HEADER, $bytes.len());
        assert_eq!(written, $bytes);
    }};
}

/// Converts our enums to the generated ones.
macro_rules! theirs {
    ($($ours:ident $name:ident),*) => {$(
        fn $name(ours: $ours) -> ergo::$ours {
            match ergo::$ours::from_raw(ours.number()) {
                ergo::$ours::NullVal => panic!("the generated codec does not know {ours:?}"),
                theirs => theirs,
            }
        }
    )*};
}

theirs!(Side side, OrderKind kind, TimeInForce time_in_force, Phase phase, CancelReason cancel_reason, Refusal refusal);

fn compare_command(command: Command<'_>) {
    let bytes = &*command.to_bytes();
    match command {
        Command::Tick(Tick { time }) => {
            compare!(bytes is TickDomain of TickEncoder and TickFixedFields { time: time });
        }
        Command::PlaceOrder(of) => place_order(bytes, of),
        Command::CancelOrder(CancelOrder { order, trader }) => {
            compare!(bytes is CancelOrderDomain of CancelOrderEncoder and CancelOrderFixedFields
                { order: order }, trader: trader);
        }
        Command::ModifyOrder(ModifyOrder { order, price, quantity, trader }) => {
            compare!(bytes is ModifyOrderDomain of ModifyOrderEncoder and ModifyOrderFixedFields
                { order: order, price: price, quantity: quantity }, trader: trader);
        }
        Command::Halt(Halt { instrument, reason }) => {
            compare!(bytes is HaltDomain of HaltEncoder and HaltFixedFields
                { instrument: instrument }, reason: reason);
        }
        Command::Resume(Resume { instrument }) => {
            compare!(bytes is ResumeDomain of ResumeEncoder and ResumeFixedFields { instrument: instrument });
        }
        Command::Rules(Rules { version }) => {
            compare!(bytes is RulesDomain of RulesEncoder and RulesFixedFields { version: version });
        }
    }
}

fn place_order(bytes: &[u8], of: PlaceOrder<'_>) {
    compare!(bytes is PlaceOrderDomain of PlaceOrderEncoder and PlaceOrderFixedFields {
        instrument: of.instrument,
        side: side(of.side),
        kind: kind(of.kind),
        time_in_force: time_in_force(of.time_in_force),
        price: of.price,
        quantity: of.quantity
    }, trader: of.trader, reference: of.reference);
}

fn compare_event(event: Event<'_>) {
    let bytes = &*event.to_bytes();
    match event {
        Event::OrderAccepted(of) => order_accepted(bytes, of),
        Event::Trade(of) => trade(bytes, of),
        Event::OrderModified(OrderModified { order, price, quantity }) => {
            compare!(bytes is OrderModifiedDomain of OrderModifiedEncoder and OrderModifiedFixedFields
                { order: order, price: price, quantity: quantity });
        }
        Event::OrderCanceled(OrderCanceled { order, reason, quantity }) => {
            compare!(bytes is OrderCanceledDomain of OrderCanceledEncoder and OrderCanceledFixedFields
                { order: order, reason: cancel_reason(reason), quantity: quantity });
        }
        Event::CommandRefused(CommandRefused { command, refusal: why, order, trader, reference }) => {
            compare!(bytes is CommandRefusedDomain of CommandRefusedEncoder and CommandRefusedFixedFields
                { command: command, refusal: refusal(why), order: order }, trader: trader, reference: reference);
        }
        Event::PhaseChanged(PhaseChanged { time, phase: now }) => {
            compare!(bytes is PhaseChangedDomain of PhaseChangedEncoder and PhaseChangedFixedFields
                { time: time, phase: phase(now) });
        }
        Event::Settled(Settled { instrument, reference }) => {
            compare!(bytes is SettledDomain of SettledEncoder and SettledFixedFields
                { instrument: instrument, reference: reference });
        }
        Event::Halted(Halted { instrument, reason }) => {
            compare!(bytes is HaltedDomain of HaltedEncoder and HaltedFixedFields
                { instrument: instrument }, reason: reason);
        }
        Event::Resumed(Resumed { instrument }) => {
            compare!(bytes is ResumedDomain of ResumedEncoder and ResumedFixedFields { instrument: instrument });
        }
        Event::RulesChanged(RulesChanged { version }) => {
            compare!(bytes is RulesChangedDomain of RulesChangedEncoder and RulesChangedFixedFields
                { version: version });
        }
    }
}

fn order_accepted(bytes: &[u8], of: OrderAccepted<'_>) {
    compare!(bytes is OrderAcceptedDomain of OrderAcceptedEncoder and OrderAcceptedFixedFields {
        order: of.order,
        instrument: of.instrument,
        side: side(of.side),
        kind: kind(of.kind),
        time_in_force: time_in_force(of.time_in_force),
        price: of.price,
        quantity: of.quantity
    }, trader: of.trader, reference: of.reference);
}

fn trade(bytes: &[u8], of: Trade) {
    compare!(bytes is TradeDomain of TradeEncoder and TradeFixedFields {
        trade: of.trade,
        time: of.time,
        instrument: of.instrument,
        price: of.price,
        quantity: of.quantity,
        taker_side: side(of.taker_side),
        taker: of.taker,
        taker_left: of.taker_left,
        maker: of.maker,
        maker_left: of.maker_left
    });
}

fn compare_setup(setup: &ExchangeSetup) {
    let bytes = setup.to_bytes();
    let ExchangeSetup { time, opens_at, closes_at, ref instruments } = *setup;
    let theirs = ergo::SetupDomain {
        time,
        opens_at,
        closes_at,
        instruments: instruments.iter().map(convert_instrument).collect(),
    };
    assert_eq!(ergo::SetupDomain::try_from_slice_with_header(&bytes, 0), Ok(theirs));
    let mut written = vec![0xa5; bytes.len()];
    let encoder = ergo::SetupEncoder::try_wrap_and_apply_header(&mut written, 0).unwrap();
    let encoder = encoder.fixed(&ergo::SetupFixedFields { time, opens_at, closes_at });
    let count = instruments.len().try_into().unwrap();
    let encoder = encoder.instruments(count, |group| -> Result<(), ergo::sbe_rt::EncodeError> {
        instruments.iter().try_for_each(|of| {
            group.add(|mut entry| {
                entry.instrument(of.instrument).reference(of.reference).band(of.band);
                entry.tick(of.tick).lot(of.lot);
                entry.symbol(of.symbol.as_bytes())
            })
        })
    });
    assert_eq!(encoder.unwrap().encoded_length() + HEADER, bytes.len());
    assert_eq!(written, bytes);
}

fn convert_instrument(of: &Instrument) -> ergo::SetupInstrumentsEntryDomain {
    let Instrument { instrument, reference, band, tick, lot, ref symbol } = *of;
    let symbol = symbol.as_bytes().to_vec();
    ergo::SetupInstrumentsEntryDomain { instrument, reference, band, tick, lot, symbol }
}

/// Decodes a message of any kind with the generated codec. Returns it as text.
fn read_by_theirs(bytes: &[u8]) -> Option<String> {
    macro_rules! first {
        ($($decoder:ident $domain:ident)*) => {{
            $(
                let read = ergo::$decoder::try_decode(bytes, 0).and_then(ergo::$domain::try_from_decoder);
                if let Ok(read) = read {
                    return Some(format!("{read:?}"));
                }
            )*
            None
        }};
    }
    first!(
        SetupDecoder SetupDomain TickDecoder TickDomain PlaceOrderDecoder PlaceOrderDomain
        CancelOrderDecoder CancelOrderDomain ModifyOrderDecoder ModifyOrderDomain HaltDecoder HaltDomain
        ResumeDecoder ResumeDomain OrderAcceptedDecoder OrderAcceptedDomain TradeDecoder TradeDomain
        OrderModifiedDecoder OrderModifiedDomain OrderCanceledDecoder OrderCanceledDomain
        CommandRefusedDecoder CommandRefusedDomain PhaseChangedDecoder PhaseChangedDomain
        SettledDecoder SettledDomain HaltedDecoder HaltedDomain ResumedDecoder ResumedDomain
        RulesDecoder RulesDomain RulesChangedDecoder RulesChangedDomain
    )
}

/// Decodes a message of any kind with our codec, encodes the result again, and returns the new bytes.
fn read_by_ours(bytes: &[u8]) -> Result<Vec<u8>, SbeError> {
    match Command::decode(bytes) {
        Err(SbeError::Template { .. }) => {}
        other => return other.map(|command| command.to_bytes()),
    }
    match Event::decode(bytes) {
        Err(SbeError::Template { .. }) => ExchangeSetup::decode(bytes).map(|setup| setup.to_bytes()),
        other => other.map(|event| event.to_bytes()),
    }
}

/// Returns the block length that a message states.
fn block_len(bytes: &[u8]) -> usize {
    usize::from(u16::from_le_bytes([bytes[0], bytes[1]]))
}

/// Checks that both codecs decode the same message, or both refuse the bytes. The generated codec is less
/// strict: it accepts unknown enum values, invalid texts, and fields after the end of the block.
fn compare_decoding(bytes: &[u8]) {
    let beginning = &bytes[..bytes.len().min(64)];
    match read_by_ours(bytes) {
        Ok(known) => {
            let theirs = read_by_theirs(bytes);
            assert!(theirs.is_some(), "{beginning:?}");
            assert!(theirs == read_by_theirs(&known), "{beginning:?}");
        }
        Err(SbeError::Value { .. } | SbeError::Text(_)) => {}
        Err(SbeError::Short("block")) if bytes.len() >= HEADER + block_len(bytes) => {}
        Err(error) => assert!(read_by_theirs(bytes).is_none(), "{error}: {beginning:?}"),
    }
}

proptest! {
    #![proptest_config(ProptestConfig {
        cases: 1_000,
        rng_seed: RngSeed::Fixed(1),
        failure_persistence: None,
        ..ProptestConfig::default()
    })]

    #[test]
    fn every_command_matches_the_generated_codec(mut material in material()) {
        for kind in 0..COMMANDS {
            material.kind = kind;
            compare_command(command(&material));
        }
    }

    #[test]
    fn every_event_matches_the_generated_codec(mut material in material()) {
        for kind in 0..EVENTS {
            material.kind = kind;
            compare_event(event(&material));
        }
    }

    #[test]
    fn every_setup_matches_the_generated_codec(setup in material::setup()) {
        compare_setup(&setup);
    }

    #[test]
    fn both_codecs_agree_on_corrupt_bytes(
        material in material(),
        setup in material::setup(),
        changes in vec((any::<Index>(), any::<u8>()), 1..4),
        end in any::<Index>(),
    ) {
        let all = [command(&material).to_bytes(), event(&material).to_bytes(), setup.to_bytes()];
        for mut bytes in all {
            compare_decoding(&bytes[..end.index(bytes.len())]);
            for (at, to) in &changes {
                // Change only the first bytes, because they contain the lengths, counts and ids.
                let at = at.index(bytes.len().min(60));
                bytes[at] = *to;
                compare_decoding(&bytes);
            }
        }
    }
}

#[test]
fn every_enum_value_has_the_same_name() {
    macro_rules! same {
        ($($of:ident),*) => {$(
            for (name, number, ours) in $of::ALL {
                assert_eq!((ours.number(), ergo::$of::from_raw(*number).as_str()), (*number, *name));
            }
            let unknown = |number: &u8| matches!(ergo::$of::from_raw(*number), ergo::$of::NullVal);
            assert_eq!((0..=255).filter(|number| !unknown(number)).count(), $of::ALL.len());
        )*};
    }
    same!(Side, OrderKind, TimeInForce, Phase, CancelReason, Refusal);
}
