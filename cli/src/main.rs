//! The `havre` program.

#[cfg(target_os = "linux")]
use havre_cli::linux::main;
#[cfg(windows)]
use havre_cli::windows::main;
