//! Builds the packages for pip, and tries those that can run on this machine.

mod choice;
pub mod environment;
mod platform;
pub mod portable;

use std::fs;
use std::path::{Path, PathBuf};

use anyhow::{Context, Result, bail};
use celeriac_testkit::workspace_root;

use self::environment::Environment;
use self::platform::{Execution, PLATFORMS, Platform};

const USAGE: &str = "\
usage: cargo xtask dist [--debug] [--target NAME]...

  --target NAME  sdist, pure, x86_64-unknown-linux-gnu, x86_64-unknown-linux-musl, aarch64-unknown-linux-gnu or
                 aarch64-unknown-linux-musl. Without it, the folder is emptied and all are built.
  --debug        unoptimized builds, into target/dist-debug instead of target/dist";

#[derive(Clone, Copy)]
enum Package {
    Sdist,
    Pure,
    Compiled(Platform),
}

impl Package {
    fn all() -> impl Iterator<Item = Self> {
        [Self::Sdist, Self::Pure].into_iter().chain(PLATFORMS.map(Self::Compiled))
    }

    fn name(self) -> String {
        match self {
            Self::Sdist => "sdist".to_owned(),
            Self::Pure => "pure".to_owned(),
            Self::Compiled(platform) => platform.target(),
        }
    }
}

/// Builds and tries the packages that the arguments choose, and prints how far each was tried.
///
/// # Errors
/// When one does not build, install or run.
pub fn dist(args: &[&str]) -> Result<()> {
    let (mut packages, mut is_debug) = (Vec::new(), false);
    let mut args = args.iter();
    while let Some(arg) = args.next() {
        match *arg {
            "--debug" => is_debug = true,
            "--target" => {
                let found = args.next().and_then(|name| Package::all().find(|known| known.name() == *name));
                packages.push(found.context(USAGE)?);
            }
            "--help" | "-h" => {
                println!("{USAGE}");
                return Ok(());
            }
            _ => bail!("{USAGE}"),
        }
    }
    // The names of the files are the same, and a debug build must not be taken for a release.
    let (folder, profile) = if is_debug { ("target/dist-debug", "dev") } else { ("target/dist", "release") };
    let folder = workspace_root().join(folder);
    if packages.is_empty() {
        packages.extend(Package::all());
        if folder.exists() {
            fs::remove_dir_all(&folder)?;
        }
    }
    fs::create_dir_all(&folder)?;

    let mut lines = Vec::new();
    for package in packages {
        let (file, outcome) = build_and_try(package, profile, &folder).with_context(|| package.name())?;
        let (name, size) = (file.file_name().unwrap_or_default().display(), file.metadata()?.len());
        lines.push(format!("{name} ({} kB): {outcome}", size / 1000));
    }
    choice::check(&folder)?;
    println!("\n{}\n{}", folder.display(), lines.join("\n"));
    Ok(())
}

/// Returns the file, and how far it was tried.
fn build_and_try(package: Package, profile: &str, folder: &Path) -> Result<(PathBuf, String)> {
    match package {
        Package::Sdist => {
            let sdist = portable::sdist(folder)?;
            portable::check_sdist(&sdist)?;
            Ok((sdist, "its workspace resolves; not compiled (`cargo xtask wheel --sdist` does)".to_owned()))
        }
        Package::Pure => {
            let wheel = portable::pure_wheel(folder)?;
            Environment::new()?.try_hand_over(&wheel)?;
            Ok((wheel, "ran an app on Celery's worker".to_owned()))
        }
        Package::Compiled(platform) => {
            let wheel = platform.build(profile, folder)?;
            let (environment, outcome) = match platform.execution() {
                Execution::Impossible(reason) => return Ok((wheel, format!("only built; {reason}"))),
                Execution::Native => (Environment::new()?, "ran an app"),
                Execution::Emulated(libraries) => {
                    (Environment::new()?.with("QEMU_LD_PREFIX", libraries), "ran an app, emulated by QEMU")
                }
            };
            environment.try_wheel(&wheel)?;
            Ok((wheel, format!("{outcome}, with this machine's Python")))
        }
    }
}
