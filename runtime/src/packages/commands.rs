//! Creates the commands that scripts call as `$SAFE/safekit ...`. They are links to this program,
//! so that scripts written for SafeKit run unchanged.

use std::{
    env::{self, consts::EXE_SUFFIX},
    fs, io,
    path::{Path, PathBuf},
};

/// The names under which scripts may call this program.
const NAMES: [&str; 2] = ["safekit", "havre"];
/// The tools that cmd.exe lacks and that SafeKit provides in `SAFEBIN`. When this program is called
/// by one of these names, it acts as that tool.
const TOOLS: &[&str] = if cfg!(windows) { &["sleep", "exitcode", "sync", "boundcmd"] } else { &[] };

/// Creates the commands in the folders where scripts expect them: `SAFE` and `SAFEBIN`.
///
/// # Errors
/// A directory or link cannot be created.
pub fn put_commands(safe: &Path, safe_bin: &Path) -> io::Result<()> {
    let program = env::current_exe()?;
    let program = installed(&program);
    for (dir, tools) in [(safe, &[][..]), (safe_bin, TOOLS)] {
        // Check first, because `mkdir` blocks on a frozen file system even if the directory exists.
        if !dir.is_dir() {
            fs::create_dir_all(dir)?;
        }
        for name in NAMES.iter().chain(tools) {
            link(&dir.join(format!("{name}{EXE_SUFFIX}")), program)?;
        }
    }
    Ok(())
}

/// Returns the path at which this program is installed. If the file was replaced while the program
/// runs, the kernel appends " (deleted)" to its path (proc_pid_exe(5)). That suffix is removed, so
/// that the result names the new file.
#[cfg(unix)]
fn installed(program: &Path) -> &Path {
    use std::{ffi::OsStr, os::unix::ffi::OsStrExt};
    let place = program.as_os_str().as_bytes().strip_suffix(b" (deleted)");
    let place = place.map(|place| Path::new(OsStr::from_bytes(place)));
    place.filter(|_| !program.exists()).unwrap_or(program)
}

/// Returns `program` unchanged, because a running program cannot be replaced on this system.
#[cfg(not(unix))]
fn installed(program: &Path) -> &Path {
    program
}

/// Makes `link` point to `program`. An existing link is replaced by a rename, because a script of
/// another module may be calling the link at that moment.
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
        // Windows allows a running program to be renamed, but not to be replaced.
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

/// Returns whether both files have the same size and modification time, as a hard link or a copy
/// does.
#[cfg(not(unix))]
fn leads_to(link: &Path, program: &Path) -> bool {
    let build = |path| {
        let metadata = fs::metadata(path).ok()?;
        Some((metadata.len(), metadata.modified().ok()?))
    };
    build(link).is_some_and(|found| build(program) == Some(found))
}

/// Creates a hard link, because only administrators may create symbolic links on Windows. Copies
/// the program instead if it is on another disk.
#[cfg(not(unix))]
fn make_link(program: &Path, link: &Path) -> io::Result<()> {
    fs::hard_link(program, link).or_else(|_| fs::copy(program, link).map(drop))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[cfg(unix)]
    #[test]
    fn commands_point_to_the_program_that_replaced_this_one() {
        let replaced = Path::new("/usr/bin/havre (deleted)");
        assert_eq!(installed(replaced), Path::new("/usr/bin/havre"));
        let own = std::env::current_exe().expect("a path");
        assert_eq!(installed(&own), own);
    }

    #[test]
    fn commands_are_created_and_then_updated_when_the_program_changes() {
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
