//! A map whose keys are the names of clients.

use alloc::boxed::Box;
use alloc::collections::BTreeMap;
use alloc::collections::btree_map::Entry;

use siphasher::sip::SipHasher13;

/// Values by the name of a client.
///
/// The map compares the hashes of names first, because the names themselves are slow to compare. Its order
/// does not depend on chance. Clients that choose names with equal hashes make only their own accesses
/// slower. Only tests use fewer than 64 bits of a hash.
#[derive(Debug)]
pub(super) struct ByClient<V, const HASH_BITS: u32 = 64> {
    by_hash: BTreeMap<u64, (Box<str>, V)>,
    /// Clients with the same hash as another client in `by_hash`. Nearly always empty.
    collided: BTreeMap<Box<str>, V>,
}

impl<V, const HASH_BITS: u32> Default for ByClient<V, HASH_BITS> {
    fn default() -> Self {
        Self { by_hash: BTreeMap::new(), collided: BTreeMap::new() }
    }
}

impl<V, const HASH_BITS: u32> ByClient<V, HASH_BITS> {
    pub(super) fn len(&self) -> usize {
        self.by_hash.len() + self.collided.len()
    }

    pub(super) fn is_empty(&self) -> bool {
        self.len() == 0
    }

    fn hash(client: &str) -> u64 {
        SipHasher13::new().hash(client.as_bytes()) >> (64 - HASH_BITS)
    }

    pub(super) fn get(&self, client: &str) -> Option<&V> {
        match self.by_hash.get(&Self::hash(client)) {
            Some((name, value)) if **name == *client => Some(value),
            _ => self.collided.get(client),
        }
    }

    pub(super) fn get_mut(&mut self, client: &str) -> Option<&mut V> {
        match self.by_hash.get_mut(&Self::hash(client)) {
            Some((name, value)) if **name == *client => Some(value),
            _ => self.collided.get_mut(client),
        }
    }

    pub(super) fn insert(&mut self, client: &str, value: V) {
        let hash = Self::hash(client);
        if self.by_hash.get(&hash).is_some_and(|(other, _)| **other != *client) {
            self.collided.insert(client.into(), value);
        } else {
            self.collided.remove(client);
            self.by_hash.insert(hash, (client.into(), value));
        }
    }

    /// Removes the value of a client if `is_done` returns true for it.
    pub(super) fn remove_if(&mut self, client: &str, is_done: impl Fn(&V) -> bool) {
        match self.by_hash.entry(Self::hash(client)) {
            Entry::Occupied(found) if matches!(found.get(), (name, _) if **name == *client) => {
                let (_, value) = found.get();
                if is_done(value) {
                    found.remove();
                }
            }
            _ => {
                if self.collided.get(client).is_some_and(is_done) {
                    self.collided.remove(client);
                }
            }
        }
    }

    pub(super) fn retain(&mut self, keeps: impl Fn(&V) -> bool) {
        self.by_hash.retain(|_, (_, value)| keeps(value));
        self.collided.retain(|_, value| keeps(value));
    }

    pub(super) fn iter(&self) -> impl Iterator<Item = (&str, &V)> {
        let by_hash = self.by_hash.values().map(|(name, value)| (&**name, value));
        by_hash.chain(self.collided.iter().map(|(name, value)| (&**name, value)))
    }

    pub(super) fn values_mut(&mut self) -> impl Iterator<Item = &mut V> {
        self.by_hash.values_mut().map(|(_, value)| value).chain(self.collided.values_mut())
    }

    pub(super) fn into_values(self) -> impl Iterator<Item = V> {
        self.by_hash.into_values().map(|(_, value)| value).chain(self.collided.into_values())
    }
}

#[cfg(test)]
mod tests {
    use alloc::format;

    use super::*;

    #[test]
    fn clients_with_equal_hashes_are_kept_apart() {
        let (mut clients, mut expected) = (ByClient::<u32, 2>::default(), BTreeMap::new());
        let mut random = 1_u32;
        for step in 0..10_000 {
            random = random.wrapping_mul(1_664_525).wrapping_add(1_013_904_223);
            let client = format!("client {}", (random >> 16) % 12);
            if random >> 30 == 0 {
                clients.remove_if(&client, |step| step % 3 != 0);
                expected.retain(|other, step| *other != client || *step % 3 == 0);
            } else {
                clients.insert(&client, step);
                expected.insert(client.clone(), step);
            }
            assert_eq!(clients.len(), expected.len());
            assert_eq!(clients.get(&client), expected.get(&client));
            assert_eq!(clients.get_mut(&client), expected.get_mut(&client));
        }
        clients.retain(|step| step % 2 == 0);
        expected.retain(|_, step| *step % 2 == 0);
        let values: BTreeMap<_, _> = clients.iter().map(|(client, step)| (client.into(), *step)).collect();
        assert_eq!(values, expected);
    }
}
