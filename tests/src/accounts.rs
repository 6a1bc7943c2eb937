//! An engine for tests of long sessions and large states. Its setup is the number of accounts. The engine has
//! two versions, whose states differ after a few of the commands.

use std::convert::Infallible;

use strandline::{Engine, Events, Part, Seq};

/// The number of accounts in one piece of the state.
const PIECE: usize = 4_096;

/// Transfers money between accounts.
#[derive(Debug)]
pub struct Accounts<const VERSION: u8> {
    /// The balance of each account, followed by one more number: the sum of all transfers.
    balances: Vec<u64>,
    /// The number of elements of `balances` that `restore` has restored so far.
    restored: usize,
}

/// The transfer of a command.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Transfer {
    /// The account that pays.
    pub from: u32,
    /// The account that receives.
    pub to: u32,
    /// The amount.
    pub amount: u32,
}

impl Transfer {
    /// Returns the transfer with this number. All transfers differ.
    #[must_use]
    pub fn numbered(seq: u64) -> Self {
        let mixed = seq.wrapping_mul(0x9e37_79b9_7f4a_7c15);
        let [from, to] =
            [mixed >> 32, mixed >> 20].map(|bits| u32::try_from(bits & 0xffff_ffff).unwrap_or(0));
        Self { from, to, amount: u32::try_from(seq & 0x7fff_ffff).unwrap_or(0) }
    }

    /// Returns the bytes of the command.
    #[must_use]
    pub fn encode(self) -> [u8; 12] {
        let mut bytes = [0; 12];
        for (part, number) in bytes.as_chunks_mut().0.iter_mut().zip([self.from, self.to, self.amount]) {
            *part = number.to_le_bytes();
        }
        bytes
    }

    fn decode(bytes: &[u8]) -> Option<Self> {
        let (numbers, []) = bytes.as_chunks() else { return None };
        let [from, to, amount] = <[[u8; 4]; 3]>::try_from(numbers).ok()?.map(u32::from_le_bytes);
        Some(Self { from, to, amount })
    }
}

impl<const VERSION: u8> Engine for Accounts<VERSION> {
    const ID: &'static str = "accounts/1";
    type Error = Infallible;

    fn start(setup: &[u8]) -> Result<Self, Infallible> {
        let count = String::from_utf8_lossy(setup).parse().unwrap_or(1_usize).max(1);
        let mut balances = vec![1_000_000; count];
        balances.push(0);
        Ok(Self { balances, restored: 0 })
    }

    fn apply(&mut self, _: Seq, command: &[u8], events: &mut Events) {
        let Some(Transfer { from, to, amount }) = Transfer::decode(command) else { return };
        let count = self.balances.len() - 1;
        let [from, to] = [from, to].map(|account| usize::try_from(account).unwrap_or(0) % count);
        // Version 2 leaves a few transfers out of the sum. Even an empty transfer counts as 1, so that the
        // sums of both versions then differ.
        let is_counted = VERSION == 1 || !amount.is_multiple_of(77_777);
        let amount = u64::from(amount).min(self.balances[from]);
        self.balances[from] -= amount;
        self.balances[to] += amount;
        self.balances[count] += if is_counted { amount.max(1) } else { 0 };
        events.push(&self.balances[to].to_le_bytes());
    }

    fn save(&self, emit: &mut dyn FnMut(&[u8])) {
        let Self { balances, restored: _ } = self;
        let mut piece = Vec::with_capacity(PIECE * 8);
        for balances in balances.chunks(PIECE) {
            piece.clear();
            balances.iter().for_each(|balance| piece.extend_from_slice(&balance.to_le_bytes()));
            emit(&piece);
        }
    }

    fn restore(&mut self, piece: &[u8]) -> Result<(), Infallible> {
        let (saved, _) = piece.as_chunks();
        for (balance, saved) in self.balances.iter_mut().skip(self.restored).zip(saved) {
            *balance = u64::from_le_bytes(*saved);
        }
        self.restored += saved.len();
        Ok(())
    }

    fn describe(part: Part, bytes: &[u8]) -> Option<String> {
        match part {
            Part::Command => Transfer::decode(bytes).map(|transfer| format!("{transfer:?}")),
            Part::Event => Some(format!("balance {}", u64::from_le_bytes(bytes.try_into().ok()?))),
            Part::Piece => {
                let (balances, _) = bytes.as_chunks();
                let balances = balances.iter().map(|balance| u64::from_le_bytes(*balance).to_string());
                Some(balances.collect::<Vec<_>>().join(" "))
            }
        }
    }
}
