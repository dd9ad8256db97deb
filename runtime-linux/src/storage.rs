//! TODO

pub mod holder;
pub mod image;
pub mod volume;
