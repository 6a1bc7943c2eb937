//! The Rust side of `python/tests/test_typed.py`: it reads an invoice of Python, and stores the same one.

use std::collections::BTreeMap;
use std::error::Error;

use serde::{Deserialize, Serialize};
use strandline::{EventStore, Filter, TypedEvent};

#[derive(Debug, PartialEq, Serialize, Deserialize)]
enum Billing {
    #[serde(rename = "invoice.issued")]
    Issued {
        customer: String,
        due: jiff::civil::Date,
        issued: jiff::Timestamp,
        total: rust_decimal::Decimal,
        serial: u128,
        change: i64,
        rate: f64,
        items: BTreeMap<u32, String>,
        note: Option<String>,
    },
}

impl TypedEvent for Billing {
    const SOURCE: &str = "/rust";

    fn tags(&self) -> Vec<String> {
        let Self::Issued { customer, .. } = self;
        vec![format!("customer:{customer}")]
    }
}

pub(super) fn answer_invoice(store: &EventStore) -> Result<(), Box<dyn Error>> {
    let own = Billing::Issued {
        customer: "Zoë \"7\"".into(),
        due: "2028-02-29".parse()?,
        issued: "2027-01-04T10:30:00.123456Z".parse()?,
        total: "12345678901234567890.10".parse()?,
        serial: u128::MAX,
        change: i64::MIN,
        rate: 0.1 + 0.2,
        items: [(3, "tea".into())].into(),
        note: None,
    };
    let of_python = store.select(Filter::all().source("/python")).load()?;
    let decoded: Billing = of_python.last().ok_or("Python has stored nothing")?.decode()?;
    if decoded != own {
        return Err(format!("Python has stored {decoded:?}").into());
    }
    store.append(&[own.encode()?])?;
    Ok(())
}
