//! Tests the scripts of the web page that do not use the DOM. They run in `node` if it is installed, and
//! otherwise in the browser.

use std::fs;
use std::path::Path;
use std::process::Command;

use strandline_testkit::{Tool, need};
use tempfile::TempDir;

use crate::browser::Page;
use crate::server::Running;

const CASES: &str = include_str!("cases.js");
const MODULES: [(&str, &str); 2] = [
    ("json", include_str!("../../src/page/json.js")),
    ("metrics", include_str!("../../src/page/metrics.js")),
];

#[test]
fn the_parsers_of_json_and_metrics_follow_their_formats() {
    let failures = if Tool::Node.find().is_ok() { with_node() } else { with_browser(&need!(Browser)) };
    assert_eq!(failures, "[]");
}

fn with_node() -> String {
    let folder = TempDir::new().unwrap();
    let mut run = String::new();
    for (name, text) in MODULES {
        fs::write(folder.path().join(format!("{name}.mjs")), text).unwrap();
        run.push_str(&format!("import * as {name} from './{name}.mjs';\n"));
    }
    let (_, cases) = CASES.split_once('\n').unwrap();
    run.push_str(&format!(
        "const cases = {cases};\nconsole.log(JSON.stringify(await cases({{ json, metrics }})));\n"
    ));
    fs::write(folder.path().join("run.mjs"), run).unwrap();
    let output = Command::new("node").arg(folder.path().join("run.mjs")).output().unwrap();
    assert!(output.status.success(), "{}", String::from_utf8_lossy(&output.stderr));
    String::from_utf8(output.stdout).unwrap().trim().to_string()
}

fn with_browser(browser: &Path) -> String {
    let running = Running::new();
    let imports = MODULES.map(|(name, _)| format!("{name}: await import('/page/{name}.js')")).join(", ");
    let (_, cases) = CASES.split_once('\n').unwrap();
    let script = format!("(async () => ({cases})({{ {imports} }}))()");
    let failures = Page::open(browser, &running).evaluate(&script).to_string();
    running.end();
    failures
}
