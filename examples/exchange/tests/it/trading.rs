//! Matching of orders, and refused commands.

use proptest::prelude::*;
use proptest::test_runner::RngSeed;
use strandline_core::{Engine, Events, Seq};
use strandline_exchange::{
    CancelOrder, Command, Event, Exchange, ExchangeSetup, ModifyOrder, OrderKind, PlaceOrder, SetupError,
    Side, Tick, TimeInForce,
};

use crate::floor::{Floor, HOUR, SECOND, buy, limit, sell, setup};
use crate::model::Model;

#[test]
fn the_best_price_trades_first_and_then_the_earliest_order() {
    let mut floor = Floor::open();
    let (dear, first, second) = (
        floor.place_resting(sell(5, 102)),
        floor.place_resting(sell(5, 101)),
        floor.place_resting(sell(5, 101)),
    );
    let output = floor.place(buy(12, 103));
    assert_eq!(
        output,
        [
            "5 accepted",
            &format!("5 takes 5 of {first} at 101, left 7 and 0"),
            &format!("5 takes 5 of {second} at 101, left 2 and 0"),
            &format!("5 takes 2 of {dear} at 102, left 0 and 3"),
        ]
    );
    let (low, high) = (floor.place_resting(buy(1, 98)), floor.place_resting(buy(1, 99)));
    let output = floor.place(sell(3, 98));
    assert_eq!(
        output,
        [
            "8 accepted",
            &format!("8 takes 1 of {high} at 99, left 2 and 0"),
            &format!("8 takes 1 of {low} at 98, left 1 and 0"),
        ]
    );
    // The open quantity of order 8 rests in the book.
    assert_eq!(floor.place(buy(1, 98)), ["9 accepted", "9 takes 1 of 8 at 98, left 0 and 0"]);
}

#[test]
fn an_order_that_may_not_rest_is_canceled() {
    let mut floor = Floor::open();
    floor.place_resting(sell(5, 104));
    let market = PlaceOrder { kind: OrderKind::Market, price: 0, ..buy(7, 0) };
    let output = floor.place(market);
    assert_eq!(output, ["3 accepted", "3 takes 5 of 2 at 104, left 2 and 0", "3 canceled 2: Unfilled"]);
    floor.place_resting(sell(5, 104));
    let at_once = PlaceOrder { time_in_force: TimeInForce::ImmediateOrCancel, ..buy(4, 103) };
    assert_eq!(floor.place(at_once), ["5 accepted", "5 canceled 4: Unfilled"]);
    let at_once = PlaceOrder { price: 104, ..at_once };
    assert_eq!(floor.place(at_once), ["6 accepted", "6 takes 4 of 4 at 104, left 0 and 1"]);
}

#[test]
fn a_larger_quantity_or_a_new_price_loses_the_priority() {
    for (quantity, price, keeps) in [(2, 101, true), (3, 101, true), (4, 101, false), (3, 102, false)] {
        let mut floor = Floor::open();
        let (first, second) = (floor.place_resting(sell(3, 101)), floor.place_resting(sell(3, 101)));
        assert_eq!(floor.modify(first, quantity, price), [format!("{first} is {quantity} at {price}")]);
        let output = floor.place(buy(1, 101));
        let maker = if keeps { format!("of {first}") } else { format!("of {second}") };
        assert!(output[1].contains(&maker), "{quantity} at {price}: {output:?}");
    }
    let mut floor = Floor::open();
    let (ask, bid) = (floor.place_resting(sell(3, 105)), floor.place_resting(buy(5, 100)));
    let output = floor.modify(bid, 4, 105);
    assert_eq!(
        output,
        [format!("{bid} is 4 at 105"), format!("{bid} takes 3 of {ask} at 105, left 1 and 0")]
    );
    assert_eq!(floor.cancel(bid), [format!("{bid} canceled 1: Requested")]);
}

#[test]
fn an_order_is_canceled_once_and_only_by_its_trader() {
    let mut floor = Floor::open();
    let order = floor.place_resting(buy(5, 100));
    let theirs = Command::CancelOrder(CancelOrder { order, trader: "bob" });
    assert_eq!(floor.send(theirs), ["refused: ForeignOrder"]);
    let theirs = Command::ModifyOrder(ModifyOrder { order, price: 101, quantity: 5, trader: "bob" });
    assert_eq!(floor.send(theirs), ["refused: ForeignOrder"]);
    assert_eq!(floor.cancel(order), [format!("{order} canceled 5: Requested")]);
    assert_eq!(floor.cancel(order), ["refused: UnknownOrder"]);
    assert_eq!(floor.modify(order, 1, 100), ["refused: UnknownOrder"]);
    // A filled order cannot be canceled either.
    let order = floor.place_resting(buy(5, 100));
    floor.place(sell(5, 100));
    assert_eq!(floor.cancel(order), ["refused: UnknownOrder"]);
}

#[test]
fn an_order_that_breaks_a_rule_is_refused_and_changes_nothing() {
    let mut floor = Floor::open();
    let second = |quantity, price| PlaceOrder { instrument: 2, ..buy(quantity, price) };
    for (order, refusal) in [
        (PlaceOrder { instrument: 3, ..buy(1, 100) }, "UnknownInstrument"),
        (buy(1, 89), "PriceOutsideBand"),
        (sell(1, 111), "PriceOutsideBand"),
        (buy(1, i64::MIN), "PriceOutsideBand"),
        (buy(1, i64::MAX), "PriceOutsideBand"),
        (second(10, 1_001), "PriceOffTick"),
        (second(15, 1_000), "QuantityOffLot"),
        (second(0, 1_000), "QuantityOffLot"),
        (PlaceOrder { kind: OrderKind::Market, ..buy(1, 100) }, "PriceOfMarketOrder"),
    ] {
        assert_eq!(floor.place(order), [format!("refused: {refusal}")], "{order:?}");
    }
    floor.place_resting(buy(1, 90));
    let order = floor.place_resting(sell(1, 110));
    for (quantity, price, refusal) in [(1, 111, "PriceOutsideBand"), (0, 110, "QuantityOffLot")] {
        assert_eq!(floor.modify(order, quantity, price), [format!("refused: {refusal}")]);
    }
    assert_eq!(floor.cancel(order), [format!("{order} canceled 1: Requested")]);
    assert_eq!(floor.raw(b"no command"), ["refused: Unreadable"]);
    assert_eq!(floor.tick(HOUR), ["refused: TimeBackwards"]);
}

#[test]
fn the_market_opens_and_closes_with_the_clock() {
    let mut floor = Floor::closed();
    assert_eq!(floor.place(buy(1, 100)), ["refused: MarketClosed"]);
    assert_eq!(floor.tick(9 * HOUR - 1), [""; 0]);
    assert_eq!(floor.tick(9 * HOUR), ["open at 9h"]);
    let day = floor.place_resting(buy(3, 95));
    let lasting = |order| PlaceOrder { time_in_force: TimeInForce::GoodTillCancel, ..order };
    let (low, high) = (floor.place_resting(lasting(buy(2, 91))), floor.place_resting(lasting(sell(2, 110))));
    let ask = floor.place_resting(sell(1, 108));
    floor.place(buy(1, 108));
    assert_eq!(floor.tick(17 * HOUR - 1), [""; 0]);
    let output = floor.tick(17 * HOUR);
    let gone = [
        format!("{day} canceled 3: Expired"),
        "1 settled at 108".into(),
        format!("{low} canceled 2: OutsideBand"),
        "2 settled at 1000".into(),
        "closed at 17h".into(),
    ];
    assert_eq!(output, gone, "{ask}");
    for output in [floor.place(buy(1, 100)), floor.modify(high, 1, 110)] {
        assert_eq!(output, ["refused: MarketClosed"]);
    }
    assert_eq!(floor.tick(33 * HOUR), ["open at 33h"]);
    // The new band is centered on yesterday's last price. The good-till-cancel order still rests.
    assert_eq!(floor.place(buy(1, 97)), ["refused: PriceOutsideBand"]);
    let output = floor.place(buy(1, 118));
    assert!(output[1].contains(&format!("of {high} at 110")), "{output:?}");
    // If there was no tick during the night, one tick both closes and opens the market.
    let output = floor.tick((24 * 5 + 10) * HOUR);
    assert_eq!(output, ["1 settled at 110", "2 settled at 1000", "closed at 130h", "open at 130h"]);
    assert_eq!(floor.cancel(high), [format!("{high} canceled 1: Requested")]);
    assert_eq!(floor.tick(u64::MAX).last().unwrap(), "closed at 5124095h");
}

#[test]
fn orders_of_a_halted_instrument_can_only_be_canceled() {
    let mut floor = Floor::open();
    let (kept, canceled) = (floor.place_resting(buy(2, 100)), floor.place_resting(buy(2, 100)));
    assert_eq!(floor.halt(1), ["1 halted: news"]);
    assert_eq!(floor.halt(1), ["refused: InstrumentHalted"]);
    for output in [floor.place(sell(1, 100)), floor.modify(kept, 1, 100)] {
        assert_eq!(output, ["refused: InstrumentHalted"]);
    }
    assert_eq!(floor.cancel(canceled), [format!("{canceled} canceled 2: Requested")]);
    let second = PlaceOrder { instrument: 2, ..buy(10, 1_000) };
    floor.place_resting(second);
    assert_eq!(floor.resume(2), ["refused: NotHalted"]);
    assert_eq!(floor.halt(3), ["refused: UnknownInstrument"]);
    assert_eq!(floor.resume(1), ["1 resumed"]);
    let output = floor.place(sell(1, 100));
    assert!(output[1].contains(&format!("of {kept} at 100")), "{output:?}");
}

#[test]
fn rules_apply_from_their_command_on() {
    let mut floor = Floor::open();
    let large = PlaceOrder { instrument: 2, ..buy(10_010, 1_000) };
    let order = floor.place_resting(large);
    assert_eq!(floor.change_rules(2), ["rules 2"]);
    assert_eq!(floor.place(large), ["refused: QuantityTooLarge"]);
    assert_eq!(floor.modify(order, 10_010, 975), ["refused: QuantityTooLarge"]);
    floor.place_resting(PlaceOrder { quantity: 10_000, ..large });
    for version in [0, 3, u32::MAX] {
        assert_eq!(floor.change_rules(version), ["refused: UnknownRules"]);
        assert_eq!(floor.place(large), ["refused: QuantityTooLarge"]);
    }
    assert_eq!(floor.change_rules(1), ["rules 1"]);
    floor.place_resting(large);
}

#[test]
fn an_exchange_refuses_an_invalid_setup() {
    let begins = |change: fn(&mut ExchangeSetup)| {
        let mut setup = setup();
        change(&mut setup);
        Exchange::start(&setup.to_bytes()).err()
    };
    assert_eq!(begins(|_| {}), None);
    assert_eq!(begins(|setup| setup.closes_at = 86_400), None);
    let hours = |opens_at, closes_at| Some(SetupError::Hours { opens_at, closes_at });
    assert_eq!(begins(|setup| setup.closes_at = 86_401), hours(32_400, 86_401));
    assert_eq!(begins(|setup| setup.closes_at = 32_400), hours(32_400, 32_400));
    assert_eq!(begins(|setup| setup.instruments[1].instrument = 1), Some(SetupError::Twice(1)));
    assert_eq!(begins(|setup| setup.instruments[0].tick = 0), Some(SetupError::Zero(1)));
    assert_eq!(begins(|setup| setup.instruments[1].lot = 0), Some(SetupError::Zero(2)));
    assert!(matches!(Exchange::start(b"setup").err(), Some(SetupError::Sbe(_))));
}

#[test]
fn the_widest_band_allows_every_price() {
    let mut wide = setup();
    wide.instruments[0].band = u64::MAX;
    let mut engine = Exchange::start(&wide.to_bytes()).unwrap();
    let mut output = Vec::new();
    let orders =
        [buy(1, i64::MIN), sell(1, i64::MAX), buy(1, i64::MAX), sell(1, i64::MIN), sell(1, i64::MIN)];
    let commands = [Command::Tick(Tick { time: 9 * HOUR + SECOND })].into_iter();
    for (seq, command) in (1..).zip(commands.chain(orders.map(Command::PlaceOrder))) {
        let mut events = Events::default();
        engine.apply(Seq::new(seq), &command.to_bytes(), &mut events);
        output.extend(
            events.iter().skip(1).map(|event| crate::floor::describe(&Event::decode(event).unwrap())),
        );
    }
    let trades = [
        format!("4 takes 1 of 3 at {}, left 0 and 0", i64::MAX),
        format!("5 takes 1 of 2 at {}, left 0 and 0", i64::MIN),
    ];
    assert_eq!(output, trades);
}

prop_compose! {
    fn any_order()(instrument in 1..=2_u32, is_buy: bool, is_market in prop::bool::weighted(0.1), lasts in 0..3_u8,
                  away in -11..=11_i64, lots in 0..=5_u64, trader in 0..2_usize) -> PlaceOrder<'static> {
        let side = if is_buy { Side::Buy } else { Side::Sell };
        let (price, quantity) = if instrument == 1 { (100 + away, lots) } else { (1_000 + 25 * away, 10 * lots) };
        let kind = if is_market { OrderKind::Market } else { OrderKind::Limit };
        PlaceOrder {
            instrument,
            kind,
            time_in_force: [TimeInForce::Day, TimeInForce::GoodTillCancel, TimeInForce::ImmediateOrCancel][usize::from(lasts)],
            price: if is_market { 0 } else { price },
            trader: ["ann", "bob"][trader],
            ..limit(side, quantity, 0)
        }
    }
}

fn any_command() -> impl Strategy<Value = Command<'static>> {
    let order = 1..60_u64;
    let trader = prop::sample::select(vec!["ann", "bob"]);
    prop_oneof![
        10 => any_order().prop_map(Command::PlaceOrder),
        2 => (order.clone(), trader.clone())
            .prop_map(|(order, trader)| Command::CancelOrder(CancelOrder { order, trader })),
        4 => (order, trader, any_order()).prop_map(|(order, trader, PlaceOrder { price, quantity, .. })| {
            Command::ModifyOrder(ModifyOrder { order, price, quantity, trader })
        }),
        1 => (0..60_u64).prop_map(|hours| Command::Tick(Tick { time: hours * HOUR })),
    ]
}

proptest! {
    #![proptest_config(ProptestConfig {
        cases: 400,
        rng_seed: RngSeed::Fixed(1),
        failure_persistence: None,
        ..ProptestConfig::default()
    })]

    #[test]
    fn the_exchange_matches_the_model(commands in prop::collection::vec(any_command(), 1..80)) {
        let mut floor = Floor::open();
        let mut model = Model::new(&setup());
        model.execute(1, Command::Tick(Tick { time: 9 * HOUR }));
        for (seq, command) in (2..).zip(commands) {
            prop_assert_eq!(floor.send(command), model.execute(seq, command), "{:?}", command);
        }
    }
}
