use std::io::Error;
struct Counter { bytes: u64, commands: u64 }
impl Counter {
fn save(&self, emit: &mut dyn FnMut(&[u8])) {
    let Self { bytes, commands } = self; // a new field that you forget here does not compile
    emit(format!("bytes {bytes}").as_bytes());
    emit(format!("commands {commands}").as_bytes());
}

fn restore(&mut self, piece: &[u8]) -> std::io::Result<()> {
    let piece = String::from_utf8_lossy(piece);
    match piece.split_once(' ') {
        Some(("bytes", bytes)) => self.bytes = bytes.parse().map_err(Error::other)?,
        Some(("commands", commands)) => self.commands = commands.parse().map_err(Error::other)?,
        _ => return Err(Error::other(format!("unknown piece {piece}"))), // from a later version
    }
    Ok(())
}
}
