//! Whole daemons in this process, with a real log, real scripts and fake storage.

mod mirrors;
mod trio;
