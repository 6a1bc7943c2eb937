//! The stores of entities. Every append is durable, and every load reads the payloads.

use std::hint::black_box;
use std::path::Path;
use std::sync::{Mutex, MutexGuard};

use anyhow::Result;
use rusqlite::{Connection, Params};
use strandline::{Config, Directory, EventJournal, EventStore, Filter, OwnedDraft, Query, Verify};
use tephra::{AppendCondition, EventType, Position, QueryItem, SegmentConfig, SegmentSet, Tag, Tags};

use super::Fact;
use crate::stores::{record, sqlite};

/// Each call returns the number of events that it has loaded.
pub trait Store: Sync {
    /// Fills an empty store, which must then be opened again.
    fn fill_all(&self, facts: &[Fact]) -> Result<()> {
        facts.chunks(10_000).try_for_each(|facts| self.fill(facts))
    }
    fn fill(&self, facts: &[Fact]) -> Result<()>;
    /// Loads the events of an entity, or only those in one group.
    fn load(&self, entity: u32, group: Option<u32>) -> Result<usize>;
    fn load_last(&self, entity: u32) -> Result<usize>;
    /// Loads the entity, and appends the event unless the entity has changed. Repeats after a conflict.
    fn decide(&self, fact: Fact) -> Result<usize>;
}

#[derive(Clone, Copy, PartialEq, Eq)]
pub enum Kind {
    /// Strandline as `EventStore::open` opens it.
    Quick,
    /// The same with as much cache as SQLite.
    LargeCache,
    /// An `EventJournal` with the whole index in memory, and without a cache of events.
    Tail,
    Tephra,
    Sqlite,
}

#[derive(Clone, Copy)]
pub struct Setup {
    pub kind: Kind,
    /// Whether events have groups, and Strandline names entities by tags.
    pub by_tag: bool,
}

impl Setup {
    pub fn open(self, path: &Path) -> Result<Box<dyn Store>> {
        Ok(match self.kind {
            Kind::Tail => {
                let config = Config { index_events: true, verify: Verify::Tail, ..Config::default() };
                let (journal, _) = EventJournal::open_with(&Directory::open(path)?, "events", config)?;
                Box::new(Ours { journal, store: None, by_tag: self.by_tag })
            }
            Kind::Quick | Kind::LargeCache => {
                let store = EventStore::open(path)?;
                let journal = store.journal().cloned().expect("a directory has a journal");
                if let Kind::LargeCache = self.kind {
                    journal.set_index_cache_bytes(256 << 20);
                }
                Box::new(Ours { journal, store: Some(store), by_tag: self.by_tag })
            }
            Kind::Tephra => {
                // The size of segments is the one of its README.
                let segments = SegmentSet::open(path, SegmentConfig::new(256 << 20))?;
                let (writer, handle) = tephra::WriteCoordinator::start(segments, Default::default())?;
                Box::new(Tephra(handle, Mutex::new(Some(writer)), self.by_tag))
            }
            Kind::Sqlite => {
                let connection = sqlite(path)?;
                connection.execute_batch(
                    "PRAGMA cache_size = -262144;
                     CREATE TABLE IF NOT EXISTS events (seq INTEGER PRIMARY KEY, entity TEXT, grp TEXT, payload BLOB);
                     CREATE INDEX IF NOT EXISTS by_entity ON events (entity)",
                )?;
                Box::new(Sqlite(Mutex::new(connection), self.by_tag))
            }
        })
    }
}

pub fn entity_name(entity: u32) -> String {
    format!("account:{entity}")
}

fn group_name(group: u32) -> String {
    format!("group:{group}")
}

struct Ours {
    journal: EventJournal,
    /// `None` if the loads use the journal too.
    store: Option<EventStore>,
    by_tag: bool,
}

impl Ours {
    fn draft(&self, (entity, group): Fact) -> OwnedDraft {
        match self.by_tag {
            true => {
                OwnedDraft::new("posted", "/bank", record()).tagged([entity_name(entity), group_name(group)])
            }
            false => OwnedDraft::new("posted", entity_name(entity), record()),
        }
    }

    fn query(&self, entity: u32) -> Query {
        match self.by_tag {
            true => Query::tagged(&entity_name(entity)),
            false => Filter::all().source(&entity_name(entity)).into(),
        }
    }
}

fn count<E: std::error::Error + Send + Sync + 'static>(
    mut events: impl Iterator<Item = Result<strandline::OwnedEvent, E>>,
) -> Result<usize> {
    events.try_fold(0, |count, event| Ok(count + usize::from(!black_box(event?.payload()).is_empty())))
}

impl Store for Ours {
    fn fill(&self, facts: &[Fact]) -> Result<()> {
        let drafts: Vec<_> = facts.iter().map(|fact| self.draft(*fact)).collect();
        Ok(self.journal.append_tagged(None, &drafts).map(drop)?)
    }

    fn load(&self, entity: u32, group: Option<u32>) -> Result<usize> {
        let mut query = self.query(entity);
        if let Some(group) = group {
            query = query.tag(&group_name(group));
        }
        match &self.store {
            Some(store) => count(store.select(query)),
            None => count(self.journal.matching(query)),
        }
    }

    fn load_last(&self, entity: u32) -> Result<usize> {
        let query = self.query(entity);
        match &self.store {
            Some(store) => count(store.select(query).backwards().limit(1)),
            None => count(self.journal.matching(query).rev().take(1)),
        }
    }

    fn decide(&self, fact: Fact) -> Result<usize> {
        let mut loaded = 0;
        self.journal.decide(self.query(fact.0), |events| {
            loaded = events.iter().filter(|event| !black_box(event.payload()).is_empty()).count();
            anyhow::Ok(vec![self.draft(fact)])
        })?;
        Ok(loaded)
    }
}

struct Tephra(tephra::WriteHandle, Mutex<Option<tephra::WriteCoordinator>>, bool);

impl Tephra {
    fn tags(entity: u32, group: Option<u32>) -> Result<Tags> {
        let names = [Some(entity_name(entity)), group.map(group_name)].into_iter().flatten();
        Ok(Tags::new(names.map(Tag::new).collect::<Result<Vec<_>, _>>()?)?)
    }

    fn query(entity: u32, group: Option<u32>) -> Result<tephra::Query> {
        Ok(tephra::Query::item(QueryItem::with_tags(Self::tags(entity, group)?)))
    }

    fn event(&self, (entity, group): Fact) -> Result<tephra::Event> {
        Ok(tephra::Event::new(
            &EventType::new("posted")?,
            &Self::tags(entity, self.2.then_some(group))?,
            record(),
        )?)
    }

    fn count(mut reads: tephra::read::Reads) -> Result<usize> {
        let mut count = 0;
        while let Some(read) = reads.next() {
            count += usize::from(!black_box(read?.event.data()).is_empty());
        }
        Ok(count)
    }
}

impl Store for Tephra {
    fn fill(&self, facts: &[Fact]) -> Result<()> {
        Ok(self
            .0
            .append(facts.iter().map(|fact| self.event(*fact)).collect::<Result<_>>()?, None)
            .map(drop)?)
    }

    fn load(&self, entity: u32, group: Option<u32>) -> Result<usize> {
        Self::count(self.0.read(&Self::query(entity, group)?, Position::ZERO, None))
    }

    fn load_last(&self, entity: u32) -> Result<usize> {
        Self::count(self.0.read_back(&Self::query(entity, None)?, Position::MAX, Some(1)))
    }

    fn decide(&self, fact: Fact) -> Result<usize> {
        loop {
            let query = Self::query(fact.0, None)?;
            let reads = self.0.read(&query, Position::ZERO, None);
            let (condition, loaded) =
                (AppendCondition::new(query).after(reads.watermark()), Self::count(reads)?);
            match self.0.append(vec![self.event(fact)?], Some(condition)) {
                Err(tephra::AppendError::Conflict { .. }) => {}
                appended => return Ok(appended.map(|_| loaded)?),
            }
        }
    }
}

impl Drop for Tephra {
    fn drop(&mut self) {
        self.1.get_mut().expect("no thread panics").take().map(tephra::WriteCoordinator::shutdown);
    }
}

/// Its threads share one connection.
struct Sqlite(Mutex<Connection>, bool);

impl Sqlite {
    fn lock(&self) -> MutexGuard<'_, Connection> {
        self.0.lock().expect("no thread panics")
    }

    fn select(connection: &Connection, rest: &str, values: impl Params) -> Result<usize> {
        let mut select =
            connection.prepare_cached(&format!("SELECT payload FROM events WHERE entity = ? {rest}"))?;
        let (mut rows, mut count) = (select.query(values)?, 0);
        while let Some(row) = rows.next()? {
            count += usize::from(!black_box(row.get_ref(0)?.as_blob()?).is_empty());
        }
        Ok(count)
    }

    fn insert(&self, connection: &Connection, (entity, group): Fact) -> Result<()> {
        let mut insert =
            connection.prepare_cached("INSERT INTO events (entity, grp, payload) VALUES (?, ?, ?)")?;
        Ok(insert.execute((entity_name(entity), self.1.then(|| group_name(group)), record())).map(drop)?)
    }
}

impl Store for Sqlite {
    /// The next opening creates the index, because each transaction would rewrite most of its pages.
    fn fill_all(&self, facts: &[Fact]) -> Result<()> {
        self.lock().execute_batch("DROP INDEX by_entity")?;
        facts.chunks(100_000).try_for_each(|facts| self.fill(facts))
    }

    fn fill(&self, facts: &[Fact]) -> Result<()> {
        let mut connection = self.lock();
        let transaction = connection.transaction()?;
        facts.iter().try_for_each(|fact| self.insert(&transaction, *fact))?;
        Ok(transaction.commit()?)
    }

    fn load(&self, entity: u32, group: Option<u32>) -> Result<usize> {
        match group.map(group_name) {
            Some(group) => {
                Self::select(&self.lock(), "AND grp = ? ORDER BY seq", [entity_name(entity), group])
            }
            None => Self::select(&self.lock(), "ORDER BY seq", [entity_name(entity)]),
        }
    }

    fn load_last(&self, entity: u32) -> Result<usize> {
        Self::select(&self.lock(), "ORDER BY seq DESC LIMIT 1", [entity_name(entity)])
    }

    /// The lock of the connection takes the place of a condition.
    fn decide(&self, fact: Fact) -> Result<usize> {
        let connection = self.lock();
        let loaded = Self::select(&connection, "ORDER BY seq", [entity_name(fact.0)])?;
        self.insert(&connection, fact).map(|()| loaded)
    }
}
