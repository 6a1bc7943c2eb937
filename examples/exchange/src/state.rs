//! The state of the exchange, as lines of text that people can read. Each line is a piece of a snapshot, and
//! `replay-check --state` prints it:
//!
//! ```text
//! exchange: time 1767603600000000000, open, closes 1767632400000000000, trades 12, rules 1
//! market 1: reference 10000, last 10010, halted false
//! order 17: buy 10 at 9995, instrument 1, arrival 20, day, trader ann
//! ```
//!
//! The lines of a market's orders follow the line of the market. If you change the format of a line, the
//! program must still read the old format, and name it in `Engine::OLDER_STATE_FORMATS`. A session may have a
//! snapshot of an earlier version of the program.

use std::fmt;

use super::book::{Place, Resting};
use super::code::{Phase, Side, TimeInForce};
use super::engine::{Exchange, Location, RULES};
use super::market::Market;

impl Exchange {
    /// Emits all lines of the state.
    pub(super) fn save_lines(&self, emit: &mut dyn FnMut(&[u8])) {
        // The hours are in the setup, and the location of each order follows from its line.
        let Self { opens_at: _, closes_at: _, time, phase, closes, markets, orders: _, trades, rules } = self;
        let mut line = |text: fmt::Arguments<'_>| emit(text.to_string().as_bytes());
        line(format_args!("exchange: time {time}, {phase}, closes {closes}, trades {trades}, rules {rules}"));
        for (instrument, Market { rules: _, reference, last, is_halted, book }) in markets {
            let last = last.map_or("none".to_string(), |price| price.to_string());
            line(format_args!("market {instrument}: reference {reference}, last {last}, halted {is_halted}"));
            for (side, place, Resting { order, quantity, time_in_force, trader }) in book.orders() {
                let (price, arrival) = (place.price(side), place.arrival);
                line(format_args!(
                    "order {order}: {side} {quantity} at {price}, instrument {instrument}, \
                     arrival {arrival}, {time_in_force}, trader {trader}"
                ));
            }
        }
    }

    /// Restores the part of the state that a line describes. Returns `None` if the line is invalid.
    pub(super) fn restore_line(&mut self, line: &str) -> Option<()> {
        // The name of a trader can contain any character, so it is at the end.
        let (line, trader) = match line.split_once(", trader ") {
            Some((line, trader)) => (line, Some(trader)),
            None => (line, None),
        };
        let words: Vec<_> = line.split([' ', ',', ':']).filter(|word| !word.is_empty()).collect();
        match words[..] {
            ["exchange", "time", time, phase, "closes", closes, "trades", trades, "rules", rules] => {
                self.time = time.parse().ok()?;
                self.phase = value(Phase::ALL, phase)?;
                self.closes = closes.parse().ok()?;
                self.trades = trades.parse().ok()?;
                self.rules = rules.parse().ok().filter(|version| RULES.contains(version))?;
            }
            ["market", instrument, "reference", reference, "last", last, "halted", is_halted] => {
                let market = self.markets.get_mut(&instrument.parse().ok()?)?;
                market.reference = reference.parse().ok()?;
                market.last = if last == "none" { None } else { Some(last.parse().ok()?) };
                market.is_halted = is_halted.parse().ok()?;
            }
            ["order", ref order @ ..] => self.restore_order(order, trader?)?,
            _ => return None,
        }
        Some(())
    }

    /// Adds a resting order. Returns `None` if a word is invalid, or if another order has the same number or
    /// priority.
    fn restore_order(&mut self, words: &[&str], trader: &str) -> Option<()> {
        let [order, side, quantity, "at", price, "instrument", instrument, "arrival", arrival, lasts] =
            *words
        else {
            return None;
        };
        let (side, instrument) = (value(Side::ALL, side)?, instrument.parse().ok()?);
        let place = Place::new(side, price.parse().ok()?, arrival.parse().ok()?);
        let (order, quantity) = (order.parse().ok()?, quantity.parse().ok()?);
        let time_in_force = value(TimeInForce::ALL, lasts)?;
        let book = &mut self.markets.get_mut(&instrument)?.book;
        if self.orders.contains_key(&order) || book.order_mut(side, place).is_some() {
            return None;
        }
        self.orders.insert(order, Location { instrument, side, place });
        book.rest(side, place, Resting { order, quantity, time_in_force, trader: trader.into() });
        Some(())
    }
}

/// Returns the value of an enum that is displayed as this word.
fn value<T: Copy + fmt::Display>(all: &[(&str, u8, T)], word: &str) -> Option<T> {
    all.iter().map(|(.., value)| *value).find(|value| value.to_string() == word)
}
