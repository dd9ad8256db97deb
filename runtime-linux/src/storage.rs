//! TODO

pub mod descriptor_store;
pub mod image;
pub mod volume;
