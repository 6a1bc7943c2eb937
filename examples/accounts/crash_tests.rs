//! Tests of the bank without real files: in memory, and on a disk that crashes at every byte.

use strandline::{Config, Directory, EventStore, Seq, StoreError};
use strandline_sim::disk::SimDisk;
use strandline_sim::{Application, Options, Promises, explore_application};
use tokio::runtime::Builder;
use tokio::task::JoinSet;

use crate::bank::{Bank, BankError, Transfer};

fn block_on<T>(work: impl Future<Output = T>) -> T {
    Builder::new_current_thread().build().expect("a runtime").block_on(work)
}

fn open(disk: SimDisk, preallocate_bytes: u64) -> Result<Bank, StoreError> {
    let config = Config { preallocate_bytes, ..Config::default() };
    let store = EventStore::open_with(&Directory::on(disk), config)?;
    Ok(Bank::new(store))
}

fn balances(bank: &Bank) -> Result<(i64, i64), BankError> {
    let balance = |name: &str| {
        let (balance, _position) = bank.store.read_state(bank.balance(name))?;
        balance.ok_or(BankError::Unknown(name.into()))
    };
    Ok((balance("ann")?, balance("bob")?))
}

/// Opens two accounts and moves money between them.
struct Transfers;

impl Application for Transfers {
    /// The number of a stored credit.
    type Promise = Seq;

    fn run(&self, disk: SimDisk, promises: &mut Promises<Seq>) {
        let bank = open(disk, 512).expect("an empty disk opens");
        block_on(async {
            bank.open_account("ann", 100).await?;
            bank.open_account("bob", 0).await?;
            for (from, to, amount) in [("ann", "bob", 70), ("bob", "ann", 20)] {
                let credit =
                    bank.transfer(Transfer { request: from, from, to, amount, memo: "rent" }).await?;
                promises.promise(credit);
            }
            Ok::<_, BankError>(())
        })
        .expect("the disk works");
    }

    fn check(&self, disk: SimDisk, promised: &[Seq]) -> Result<(), String> {
        let bank = open(disk, 0).map_err(|error| error.to_string())?;
        for credit in promised {
            if let Err(error) = bank.store.position(*credit) {
                return Err(format!("the transfer that ends with event {credit} is lost: {error}"));
            }
        }
        let sum = block_on(async {
            bank.open_account("ann", 100).await?;
            bank.open_account("bob", 0).await?;
            balances(&bank).map(|(ann, bob)| ann + bob)
        });
        match sum {
            Ok(100) => Ok(()),
            other => Err(format!("the sum is {other:?}")),
        }
    }
}

#[test]
#[cfg_attr(not(feature = "slow"), ignore = "needs the feature `slow`")]
fn the_sum_survives_a_crash_at_every_byte() {
    let options = Options { deeper_every: 0, ..Options::default() };
    let statistics = explore_application(&Transfers, 64, options).unwrap_or_else(|loss| panic!("{loss}"));
    assert!(statistics.states > 500, "{statistics}");
}

#[tokio::test(flavor = "multi_thread")]
async fn eight_writers_never_overdraw_one_account() -> anyhow::Result<()> {
    let store = EventStore::open_with(&Directory::in_memory(), Config::default())?;
    let bank = Bank::new(store);
    bank.open_account("ann", 100).await?;
    bank.open_account("bob", 0).await?;
    let drain = |bank: Bank, mut request: String| async move {
        loop {
            request.push('+');
            let request = &request;
            if let Err(error) =
                bank.transfer(Transfer { request, from: "ann", to: "bob", amount: 3, memo: "" }).await
            {
                return error;
            }
        }
    };
    let errors = (0..8)
        .map(|writer| drain(bank.clone(), format!("{writer}")))
        .collect::<JoinSet<_>>()
        .join_all()
        .await;
    assert!(errors.iter().all(|error| matches!(error, BankError::TooLittle(_))), "{errors:?}");
    assert_eq!(balances(&bank)?, (1, 99));
    Ok(bank.store.close_async().await?)
}

#[tokio::test]
async fn a_request_id_is_refused_for_another_transfer() -> anyhow::Result<()> {
    let bank = Bank::new(EventStore::open_with(&Directory::in_memory(), Config::default())?);
    for name in ["ann", "bob", "eve"] {
        bank.open_account(name, 100).await?;
    }
    let pay = |from, to, amount| bank.transfer(Transfer { request: "a", from, to, amount, memo: "" });
    assert_eq!(pay("ann", "bob", 5).await?, pay("ann", "bob", 5).await?);
    for (from, to, amount) in [("eve", "bob", 5), ("ann", "eve", 5), ("ann", "bob", 6)] {
        assert!(matches!(pay(from, to, amount).await, Err(BankError::ReusedRequestId(_))));
    }
    assert_eq!(balances(&bank)?, (95, 105));
    Ok(())
}
