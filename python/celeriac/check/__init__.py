"""The part of `celeriac check` in the app's process. `main` answers the questions of `crates/cli/src/check`."""
