//! Host names that resolve slowly, or to several addresses.

use std::fs;
use std::net::IpAddr;
use std::process::Command;
use std::time::Duration;

use crate::TempDir;
use crate::tier::refuse_in_quick_tier;

const LIBRARY: &str = "resolver.so";

/// Resolves names under `.test` for the processes that have its [variables](Self::env).
///
/// It runs the C compiler, so its tests belong to the tier `long`.
#[derive(Debug)]
pub struct Resolver {
    dir: TempDir,
}

impl Resolver {
    /// Compiles a resolver that knows no name yet.
    ///
    /// # Panics
    /// Without a working `cc`.
    pub fn build() -> Self {
        refuse_in_quick_tier("a C compiler");
        let dir = TempDir::new();
        let source = dir.write("resolver.c", include_str!("resolver.c"));
        let mut compiler = Command::new("cc");
        compiler.args(["-shared", "-fPIC", "-o"]).arg(dir.path().join(LIBRARY)).arg(source).arg("-ldl");
        let output = compiler.output().expect("the C compiler `cc`");
        assert!(output.status.success(), "{}", String::from_utf8_lossy(&output.stderr));
        Self { dir }
    }

    /// From now on, each lookup of `name` takes `delay` and gives these addresses in this order, also in running
    /// processes. Without addresses it ends in a temporary failure.
    ///
    /// # Panics
    /// Unless the name ends in `.test`, and all addresses are loopback addresses.
    pub fn set(&self, name: &str, delay: Duration, addresses: &[&str]) {
        assert!(name.ends_with(".test"), "{name} is not under .test");
        for address in addresses {
            assert!(address.parse().is_ok_and(|ip: IpAddr| ip.is_loopback()), "{address} is not loopback");
        }
        // A lookup must not see half a record.
        let record = format!("{} {}", delay.as_millis(), addresses.join(" "));
        let draft = self.dir.write(&format!("{name}.draft"), record);
        fs::rename(draft, self.dir.path().join(name)).expect("a rename in its own folder");
    }

    /// The environment variables that make a process and its children use it.
    pub fn env(&self) -> [(&'static str, String); 2] {
        let folder = self.dir.path().display();
        [("LD_PRELOAD", format!("{folder}/{LIBRARY}")), ("TESTKIT_NAMES", folder.to_string())]
    }
}
