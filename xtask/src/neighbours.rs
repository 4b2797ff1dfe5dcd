//! The crate in one program with others. Cargo allows only one version of a crate that links a native library.

use std::fs;

use anyhow::{Result, bail, ensure};
use celeriac_testkit::{TempDir, workspace_root};

use crate::cargo::{cargo, run};

/// The further dependencies of each program: versions that many programs have, and the newest ones.
const PROGRAMS: [&str; 4] = [
    r#"sqlx = { version = "0.8", features = ["postgres", "sqlite", "runtime-tokio"] }
       sea-orm = { version = "1", features = ["sqlx-postgres", "runtime-tokio-rustls"] }
       diesel = { version = "~2.3", features = ["sqlite"] }
       xz2 = "0.1""#,
    r#"sqlx = { version = ">=0.9", features = ["postgres", "sqlite", "runtime-tokio"] }
       sea-orm = { version = ">=2", features = ["sqlx-postgres", "runtime-tokio-rustls"] }"#,
    r#"diesel = { version = ">=2.4", features = ["sqlite"] }
       liblzma = ">=0.4""#,
    r#"rusqlite = ">=0.44""#,
];

/// Resolves each program, and with `--compile` has the compiler check it.
///
/// # Errors
/// When one does not resolve or compile, or has to compile OpenSSL.
pub fn neighbours(args: &[&str]) -> Result<()> {
    let compiles = match args {
        [] | ["--compile"] => !args.is_empty(),
        _ => bail!("the only option is --compile"),
    };
    let (folder, root) = (TempDir::new(), workspace_root());
    let head = "[package]\nname = \"program\"\nedition = \"2024\"\n[lib]\npath = \"lib.rs\"\n";
    folder.write("lib.rs", "");
    for others in PROGRAMS {
        let own = format!("celeriac.path = {:?}", root.join("crates/celeriac"));
        folder.write("Cargo.toml", format!("{head}[dependencies]\n{own}\n{others}\n"));
        run(cargo(["generate-lockfile", "--quiet"]).current_dir(folder.path()))?;
        let locked = fs::read_to_string(folder.path().join("Cargo.lock"))?;
        ensure!(!locked.contains("\"openssl-src\""), "the crate makes a program compile OpenSSL");
        if compiles {
            let mut check = cargo(["check", "--quiet", "--target-dir"]);
            check.env("CARGO_PROFILE_DEV_DEBUG", "false");
            run(check.arg(root.join("target/neighbours")).current_dir(folder.path()))?;
        }
    }
    Ok(())
}
