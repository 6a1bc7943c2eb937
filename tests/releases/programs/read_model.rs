//! Runs the read model of the released guide on the server that the argument names, until the input ends.

// `.ci/release` extracts it from the page.
#[allow(dead_code, reason = "the test reads the database itself")]
mod model;

use shop::events;

fn main() -> Result<(), Box<dyn std::error::Error + Send + Sync>> {
    let store = strandline_http::connect(&std::env::args().nth(1).ok_or("name a server")?)?;
    model::open_model()?;
    println!("open");
    let closer = store.clone();
    std::thread::spawn(move || {
        std::io::stdin().lines().count();
        closer.close()
    });
    model::keep_up(&store)
}
