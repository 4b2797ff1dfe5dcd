//! The Linux platforms that have a compiled wheel.

use std::env::consts::ARCH;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::{env, fs};

use anyhow::{Context, Result};
use celeriac_testkit::{TempDir, workspace_root};

use crate::cargo::{output, run};
use crate::setup::tools;

pub const PLATFORMS: [Platform; 4] = [
    Platform { arch: "x86_64", libc: "gnu", policy: "manylinux2014" },
    Platform { arch: "x86_64", libc: "musl", policy: "musllinux_1_2" },
    Platform { arch: "aarch64", libc: "gnu", policy: "manylinux2014" },
    Platform { arch: "aarch64", libc: "musl", policy: "musllinux_1_2" },
];

#[derive(Clone, Copy)]
pub struct Platform {
    arch: &'static str,
    libc: &'static str,
    policy: &'static str,
}

/// How this machine runs the programs of a platform.
pub enum Execution {
    Native,
    /// By QEMU, with the shared libraries below this folder.
    Emulated(PathBuf),
    /// Not at all, for this reason.
    Impossible(String),
}

impl Platform {
    /// Rust's name of the platform.
    pub fn target(self) -> String {
        format!("{}-unknown-linux-{}", self.arch, self.libc)
    }

    /// pip's name of the platform.
    pub fn tag(self) -> String {
        format!("{}_{}", self.policy, self.arch)
    }

    /// Builds the wheel with all brokers into the folder. `profile` is cargo's.
    pub fn build(self, profile: &str, folder: &Path) -> Result<PathBuf> {
        self.add_target()?;
        let (python, built) = (tools("maturin", "xtask/wheel-requirements.txt")?, TempDir::new());
        let mut maturin = Command::new(python.with_file_name("maturin"));
        maturin.args(["build", "--zig", "--features=gcpubsub,sqs", "--profile", profile]);
        maturin.args(["--target", &self.target(), "--compatibility", self.policy, "--out"]).arg(built.path());
        maturin
            .env("CARGO_ZIGBUILD_PYTHON_PATH", python)
            .env("MATURIN_NO_MISSING_BUILD_BACKEND_WARNING", "1");
        // A wheel must not need the system's OpenSSL.
        maturin.env_remove("OPENSSL_NO_VENDOR");
        if self.arch == "x86_64" {
            // zig switches this off, and OpenSSL's functions for AVX-512 do not compile without it. The wheel still
            // runs on every x86-64, because OpenSSL chooses among its functions when it runs.
            maturin.env(format!("CFLAGS_{}", self.target().replace('-', "_")), "-mevex512");
        }
        // Cargo has set these for this program. Build scripts that read them would run again.
        for (name, _) in env::vars_os() {
            if ["CARGO_PKG_", "CARGO_MANIFEST_"].iter().any(|start| name.to_string_lossy().starts_with(start))
            {
                maturin.env_remove(name);
            }
        }
        run(maturin.current_dir(workspace_root()))?;
        let wheel = fs::read_dir(built.path())?.next().context("no wheel was built")??;
        let path = folder.join(wheel.file_name());
        fs::copy(wheel.path(), &path)?;
        Ok(path)
    }

    /// Programs for musl are linked statically, so they need no libraries.
    pub fn execution(self) -> Execution {
        let is_static = self.libc == "musl";
        if !cfg!(target_os = "linux") {
            return Execution::Impossible("it needs Linux".to_owned());
        }
        if self.arch == ARCH {
            return match is_static || cfg!(target_env = "gnu") {
                true => Execution::Native,
                false => Execution::Impossible("it needs glibc".to_owned()),
            };
        }
        // The command starts itself again, so the kernel must know the emulator.
        let handler = fs::read_to_string(format!("/proc/sys/fs/binfmt_misc/qemu-{}", self.arch));
        if !handler.is_ok_and(|handler| handler.starts_with("enabled")) {
            return Execution::Impossible("to run it, register qemu-user-static with binfmt_misc".to_owned());
        }
        let libraries = PathBuf::from(format!("/usr/{}-linux-gnu", self.arch));
        if is_static || libraries.join("lib/libc.so.6").exists() {
            return Execution::Emulated(libraries);
        }
        let debian = if self.arch == "aarch64" { "arm64" } else { "amd64" };
        Execution::Impossible(format!("to run it, install the package libc6-{debian}-cross"))
    }

    /// Installs Rust's standard library for the platform, if it is missing.
    fn add_target(self) -> Result<()> {
        let target = self.target();
        let library = output(Command::new("rustc").args(["--print", "target-libdir", "--target", &target]))?;
        if Path::new(library.trim()).exists() {
            return Ok(());
        }
        run(Command::new("rustup").args(["target", "add", &target]))
            .with_context(|| format!("install Rust's standard library for {target}"))
    }
}
