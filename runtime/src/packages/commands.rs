//! The commands that scripts call as `$SAFE/safekit ...`: links to this program, so that scripts
//! written for SafeKit run unchanged.

use std::{
    env::{self, consts::EXE_SUFFIX},
    fs, io,
    path::{Path, PathBuf},
};

/// Names under which scripts may call this program.
const NAMES: [&str; 2] = ["safekit", "havre"];
/// What cmd.exe lacks and SafeKit brings along in `SAFEBIN`. The program acts by its name.
const TOOLS: &[&str] = if cfg!(windows) { &["sleep", "exitcode", "sync", "boundcmd"] } else { &[] };

/// Puts the commands where scripts look for them: `SAFE` and `SAFEBIN`.
///
/// # Errors
/// A directory or link cannot be made.
pub fn put_commands(safe: &Path, safe_bin: &Path) -> io::Result<()> {
    let program = env::current_exe()?;
    let program = installed(&program);
    for (dir, tools) in [(safe, &[][..]), (safe_bin, TOOLS)] {
        // `mkdir` waits for a frozen file system even if the directory is there.
        if !dir.is_dir() {
            fs::create_dir_all(dir)?;
        }
        for name in NAMES.iter().chain(tools) {
            link(&dir.join(format!("{name}{EXE_SUFFIX}")), program)?;
        }
    }
    Ok(())
}

/// Where this program was, and where its successor is if it was replaced while it runs: the kernel
/// then adds a word to its path (proc_pid_exe(5)).
#[cfg(unix)]
fn installed(program: &Path) -> &Path {
    use std::{ffi::OsStr, os::unix::ffi::OsStrExt};
    let place = program.as_os_str().as_bytes().strip_suffix(b" (deleted)");
    let place = place.map(|place| Path::new(OsStr::from_bytes(place)));
    place.filter(|_| !program.exists()).unwrap_or(program)
}

/// Where a program that runs cannot be replaced, its path stays right.
#[cfg(not(unix))]
fn installed(program: &Path) -> &Path {
    program
}

/// Makes `link` lead to `program`. It is there at every moment if it was there before: a script of
/// another module may be calling it.
fn link(link: &Path, program: &Path) -> io::Result<()> {
    if leads_to(link, program) {
        return Ok(());
    }
    let mut new = link.as_os_str().to_owned();
    new.push(".new");
    let new = PathBuf::from(new);
    match fs::remove_file(&new) {
        Err(error) if error.kind() != io::ErrorKind::NotFound => return Err(error),
        _ => {}
    }
    make_link(program, &new)?;
    match fs::rename(&new, link) {
        // Windows lets a program that runs be renamed, but not replaced.
        Err(_) if cfg!(windows) => {
            fs::rename(link, link.with_extension("old"))?;
            fs::rename(&new, link)
        }
        renamed => renamed,
    }
}

#[cfg(unix)]
fn leads_to(link: &Path, program: &Path) -> bool {
    fs::read_link(link).is_ok_and(|found| found == program)
}

#[cfg(unix)]
fn make_link(program: &Path, link: &Path) -> io::Result<()> {
    std::os::unix::fs::symlink(program, link)
}

/// Whether both have the size and time of the same file: a hard link and a copy do.
#[cfg(not(unix))]
fn leads_to(link: &Path, program: &Path) -> bool {
    let build = |path| {
        let metadata = fs::metadata(path).ok()?;
        Some((metadata.len(), metadata.modified().ok()?))
    };
    build(link).is_some_and(|found| build(program) == Some(found))
}

/// A hard link, since Windows lets only administrators make symbolic ones; a copy where the program
/// is on another disk.
#[cfg(not(unix))]
fn make_link(program: &Path, link: &Path) -> io::Result<()> {
    fs::hard_link(program, link).or_else(|_| fs::copy(program, link).map(drop))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[cfg(unix)]
    #[test]
    fn commands_lead_to_the_program_that_took_the_place_of_this_one() {
        let replaced = Path::new("/usr/bin/havre (deleted)");
        assert_eq!(installed(replaced), Path::new("/usr/bin/havre"));
        let own = std::env::current_exe().expect("a path");
        assert_eq!(installed(&own), own);
    }

    #[test]
    fn commands_are_put_for_scripts_and_again_once_the_program_changed() {
        let dir = tempfile::tempdir().expect("a temporary directory");
        let (safe, bin) = (dir.path().join("safe"), dir.path().join("safe/bin"));
        let command = bin.join(format!("safekit{EXE_SUFFIX}"));
        let same = || {
            let own = env::current_exe().expect("a path");
            fs::read(&command).expect("a program") == fs::read(own).expect("this program")
        };
        put_commands(&safe, &bin).expect("puts");
        assert!(same());
        fs::remove_file(&command).expect("removes");
        fs::write(&command, "an older release").expect("writes");
        put_commands(&safe, &bin).expect("puts");
        assert!(same());
    }
}
