//! Extracts the code blocks that start with a file name, such as `// src/events.rs`, from the guides.
//! It writes the blocks of each folder into one file, as modules.

use std::error::Error;
use std::fmt::Write;
use std::path::PathBuf;
use std::{env, fs};

const PAGES: [&str; 4] = ["event-sourcing.md", "followers.md", "erasure.md", "recipes.md"];
/// This read model needs SQLite, so python/deployments/test_growth.py compiles and runs it.
const WITH_SQLITE: &str = "model";

fn main() -> Result<(), Box<dyn Error>> {
    let mut guides = String::new();
    for page in PAGES {
        let path = format!("../../docs/{page}");
        println!("cargo::rerun-if-changed={path}");
        guides += &fs::read_to_string(path)?.replace('\r', "");
    }

    let output = PathBuf::from(env::var("OUT_DIR")?);
    for (folder, visibility) in [("src", "pub "), ("tests", "")] {
        let mut modules = String::new();
        for rest in guides.split(&format!("```rust,ignore\n// {folder}/")).skip(1) {
            let (block, _) = rest.split_once("```").ok_or("a code block has no end")?;
            let (name, code) = block.split_once(".rs\n").ok_or("a file name must end with .rs")?;
            if name != WITH_SQLITE {
                writeln!(modules, "{visibility}mod {name} {{\n{code}}}")?;
            }
        }
        fs::write(output.join(format!("{folder}.rs")), modules)?;
    }
    Ok(())
}
