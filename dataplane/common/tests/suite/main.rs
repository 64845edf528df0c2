//! The judgement of frames.

mod fragments;
mod frame;
mod hash;
mod hops;
mod ranges;
mod routed;
mod walk;
