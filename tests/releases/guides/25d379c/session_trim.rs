use strandline::session::{Session, SessionSettings};
use strandline::{Config, Directory, Engine, Seq};

fn open<E: Engine + Send + 'static>(setup: &[u8]) -> Result<Session<E>, Box<dyn std::error::Error>> {
    let journal = || Config { keeps_old: true, ..Config::default() }; // trimmed files stay as `.old`
    let settings = SessionSettings {
        input: journal(),
        events: journal(),
        snapshot_every: Some(1_000_000), // commands
        ..SessionSettings::default()
    };
    let directory = Directory::open("./session")?;
    let (session, _) = Session::open_or_create_with(&directory, setup, settings)?;
    Ok(session)
}

/// Call this once a day. Events from `needed` on are kept, for example because they are not exported yet.
fn trim<E: Engine + Send + 'static>(session: &Session<E>, needed: Seq) -> Result<(), Box<dyn std::error::Error>> {
    Ok(session.trim(needed)?)
}
