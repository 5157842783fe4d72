//! Checks of the sources: which package and directory may import which, import cycles, the form of
//! every source file, links between pages, the page of limits, the version, and remains of the past. `cargo deny`
//! checks the dependencies.

mod cycles;
mod directions;
mod features;
mod imports;
mod layers;
mod limits;
mod links;
mod modules;
mod nulls;
mod past;
mod prose;
mod sources;
mod tuples;
mod version;
