//! TODO

pub(crate) mod disk;
pub(crate) mod image;
