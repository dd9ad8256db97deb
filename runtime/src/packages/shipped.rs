//! Looks up a shipped module by its name. Shipped modules are those that come with Havre.

use std::{
    fs, io,
    path::{Path, PathBuf},
};

use super::{ModuleError, configuration_of, failed, lifecycle::inner_folder};

/// Resolves a user's argument to a package or module folder. If `given` is not the path of a
/// package or a module folder, it is looked up as the name of a module in the folder `shipped`.
///
/// # Errors
/// `given` is neither such a path nor the name of a shipped module.
pub fn locate(given: &Path, shipped: &Path) -> Result<PathBuf, ModuleError> {
    let inner = inner_folder(given);
    if given.is_file() || configuration_of(&inner).is_file() {
        return Ok(given.to_owned());
    }
    // A folder may have the name of a shipped module without being a module, such as `samba` in
    // /etc. Such a folder does not hide the shipped module.
    let known = names(shipped);
    let name = given.to_str().map(|name| name.strip_suffix(".safe").unwrap_or(name));
    if let Some(name) = known.iter().find(|known| Some(known.as_str()) == name) {
        return Ok(shipped.join(format!("{name}.safe")));
    }
    Err(match fs::metadata(given) {
        Ok(_) => ModuleError::NotAModule(given.to_owned()),
        Err(error) if error.kind() != io::ErrorKind::NotFound => failed(given)(error),
        Err(_) => ModuleError::NotFound { path: given.to_owned(), known },
    })
}

fn names(shipped: &Path) -> Vec<String> {
    let files = fs::read_dir(shipped).into_iter().flatten().flatten();
    let name = |file: fs::DirEntry| Some(file.file_name().to_str()?.strip_suffix(".safe")?.into());
    let mut names: Vec<String> = files.filter_map(name).collect();
    names.sort();
    names
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_bare_name_means_a_shipped_module_unless_there_is_such_a_file() {
        let dir = tempfile::tempdir().expect("a temporary directory");
        // Tests run in the crate's folder, which has a folder `src` and a file `Cargo.toml`.
        for name in ["redis.safe", "src.safe", "Cargo.toml.safe", "README"] {
            fs::write(dir.path().join(name), "").expect("writes");
        }
        let found = |name: &str| locate(Path::new(name), dir.path()).map_err(|e| e.to_string());
        assert_eq!(found("redis"), Ok(dir.path().join("redis.safe")));
        assert_eq!(found("redis.safe"), found("redis"));
        assert_eq!(found("src"), Ok(dir.path().join("src.safe")));
        assert_eq!(found("Cargo.toml"), Ok("Cargo.toml".into()));
        for wrong in ["reddis", "./redis"] {
            let error = found(wrong).expect_err("there is none");
            assert!(error.ends_with("Cargo.toml, redis, src"), "{error}");
        }
    }
}
