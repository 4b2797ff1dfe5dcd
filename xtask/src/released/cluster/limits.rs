//! Workers of two versions share a limit store, and then the first one leaves.

use std::fs;
use std::path::Path;

use anyhow::{Result, ensure};
use celeriac_testkit::eventually;

use crate::launcher::stop;
use crate::released::build::CELERIAC;
use crate::released::deployment::{DEADLINE, Deployment};

pub fn deploy(store: &str, [first, second]: [&Path; 2], python: &Path) -> Result<()> {
    let site = Deployment::new(store, first, python);
    let start = |programs| Deployment { programs, ..site.clone() }.worker_of(CELERIAC, "-A tenants", "-c 4");
    let notes = |count: usize| {
        eventually(DEADLINE, &format!("{count} tasks end"), || {
            let notes = fs::read_to_string(site.launcher.files.path().join("runs")).ok();
            notes.filter(|notes| notes.matches("end").count() >= count)
        })
    };
    let old = start(first);
    site.script(&["tenants", "0", "100"])?;
    let new = start(second);
    site.script(&["tenants", "80", "200"])?;
    eventually(DEADLINE, "the calls that were sent twice are dropped", || {
        ((old.log() + &new.log()).matches("duplicate of").count() == 20).then_some(())
    });
    site.launcher.files.write("proceed", "");
    notes(100);
    stop(&old)?;
    notes(200);
    stop(&new)?;

    let notes = notes(200);
    for tenant in 0..5 {
        let own: Vec<_> = notes.lines().filter_map(|line| line.strip_prefix(&format!("{tenant} "))).collect();
        let mut runs: Vec<_> = own.chunks(2).map(|pair| pair.join(" ")).collect();
        let mut expected: Vec<_> =
            (tenant..200).step_by(5).map(|number| format!("start {number} end {number}")).collect();
        runs.sort();
        expected.sort();
        ensure!(runs == expected, "tasks overlap, repeat or are missing: {own:?}");
    }
    let left = site.run(CELERIAC, "-A tenants limits")?;
    ensure!(left.contains("0 keys, 0 running, 0 waiting"), "{left}");
    Ok(())
}
