//! The monitor's pages in headless Chromium.

use std::fs;
use std::process::{Command, ExitCode};

use anyhow::{Result, bail};
use celeriac_testkit::workspace_root;

use crate::cargo::run;
use crate::setup::need;
use crate::test::test_with;

const AXE: &str = "axe-core@4.14.1";
/// The pictures that the manual shows.
const IN_MANUAL: [&str; 4] = ["overview", "tasks", "task", "cluster"];

/// Runs the test. With `--screenshots`, it saves a picture of every page, and replaces those of the manual.
///
/// # Errors
/// When Chromium or axe-core cannot be installed.
pub fn browser(args: &[&str]) -> Result<ExitCode> {
    let (root, wants_pictures) = match args {
        [] | ["--screenshots"] => (workspace_root(), !args.is_empty()),
        _ => bail!("the only option is --screenshots"),
    };
    need(&[("chromium", "chromium"), ("npm", "npm")])?;
    if wants_pictures {
        need(&[("fonts-inter", "/usr/share/fonts/opentype/inter/Inter-Regular.otf")])?;
    }
    let (axe, pictures) = (root.join("target/axe"), root.join("target/screenshots"));
    fs::create_dir_all(&axe)?;
    run(Command::new("npm")
        .args(["install", "--silent", "--no-audit", "--ignore-scripts", AXE, "--prefix"])
        .arg(&axe))?;
    let mut variables = vec![("AXE", axe.join("node_modules/axe-core/axe.min.js"))];
    variables.extend(wants_pictures.then(|| ("SCREENSHOTS", pictures.clone())));
    let code = test_with(&["--suite", "operations", "monitor::a_browser", "--", "--ignored"], &variables)?;
    if wants_pictures && code == ExitCode::SUCCESS {
        for name in IN_MANUAL {
            fs::copy(
                pictures.join(format!("{name}.png")),
                root.join(format!("docs/images/monitor-{name}.png")),
            )?;
        }
    }
    Ok(code)
}
