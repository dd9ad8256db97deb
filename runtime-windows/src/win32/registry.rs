//! Reads and writes registry values under `HKEY_LOCAL_MACHINE`.

use std::{
    io,
    ptr::{null, null_mut},
};

use windows_sys::Win32::System::Registry::{
    HKEY, HKEY_LOCAL_MACHINE, KEY_READ, KEY_WRITE, REG_DWORD, REG_EXPAND_SZ,
    REG_OPEN_CREATE_OPTIONS, REG_QWORD, REG_VALUE_TYPE, RRF_RT_REG_QWORD, RegCloseKey,
    RegCreateKeyExW, RegDeleteKeyW, RegGetValueW, RegSetValueExW,
};

use crate::win32::{bytes_of, status, wide};

pub(crate) struct RegistryKey(HKEY);

impl RegistryKey {
    /// Opens a key, or creates it with these options.
    pub(crate) fn create(path: &str, options: REG_OPEN_CREATE_OPTIONS) -> io::Result<Self> {
        let (path, mut key) = (wide(path), null_mut());
        let (root, access) = (HKEY_LOCAL_MACHINE, KEY_READ | KEY_WRITE);
        // SAFETY: the path is zero-terminated, and every null argument is optional.
        status(unsafe {
            RegCreateKeyExW(
                root,
                path.as_ptr(),
                0,
                null(),
                options,
                access,
                null(),
                &mut key,
                null_mut(),
            )
        })?;
        Ok(Self(key))
    }

    pub(crate) fn delete(path: &str) -> io::Result<()> {
        // SAFETY: the path is zero-terminated.
        status(unsafe { RegDeleteKeyW(HKEY_LOCAL_MACHINE, wide(path).as_ptr()) })
    }

    pub(crate) fn number(&self, name: &str) -> io::Result<u64> {
        let (name, mut number) = (wide(name), 0u64);
        let (mut size, place) = (bytes_of(&number), (&raw mut number).cast());
        // SAFETY: the key is open, and `place` points to `size` writable bytes.
        status(unsafe {
            RegGetValueW(
                self.0,
                null(),
                name.as_ptr(),
                RRF_RT_REG_QWORD,
                null_mut(),
                place,
                &mut size,
            )
        })?;
        Ok(number)
    }

    pub(crate) fn set_number(&self, name: &str, number: u64) -> io::Result<()> {
        self.set(name, REG_QWORD, &[number])
    }

    pub(crate) fn set_flags(&self, name: &str, flags: u32) -> io::Result<()> {
        self.set(name, REG_DWORD, &[flags])
    }

    /// Sets a path, which may contain `%VARIABLES%`.
    pub(crate) fn set_path(&self, name: &str, path: &str) -> io::Result<()> {
        self.set(name, REG_EXPAND_SZ, &wide(path))
    }

    fn set<T>(&self, name: &str, kind: REG_VALUE_TYPE, value: &[T]) -> io::Result<()> {
        let (name, size) = (wide(name), bytes_of(value));
        // SAFETY: the key is open, and `value` has the size that is passed.
        status(unsafe {
            RegSetValueExW(self.0, name.as_ptr(), 0, kind, value.as_ptr().cast(), size)
        })
    }
}

impl Drop for RegistryKey {
    fn drop(&mut self) {
        // SAFETY: the key is open, and is not used again.
        unsafe { RegCloseKey(self.0) };
    }
}
