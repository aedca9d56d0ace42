//! Structure checks that the compiler does not make: dependencies, restricted APIs and file
//! lengths. Run them with `cargo run -p xtask -- check`, which takes seconds and has no
//! dependencies.

mod advice;
mod crate_dependencies;
mod imports;
mod lengths;
mod open_enums;
mod restricted_code;
mod source;

use std::path::Path;

fn main() {
    if std::env::args().nth(1).as_deref() != Some("check") {
        eprintln!("usage: cargo run -p xtask -- check");
        std::process::exit(2);
    }
    let root = Path::new(env!("CARGO_MANIFEST_DIR")).parent().unwrap_or(Path::new("."));
    let mut faults = crate_dependencies::check(root);
    let files = source::read(&root.join("crates"));
    faults.extend(imports::check(&files));
    faults.extend(restricted_code::check(&files));
    faults.extend(advice::check(&files));
    faults.extend(lengths::check(&files));
    faults.extend(open_enums::check(&files));
    for fault in &faults {
        eprintln!("{fault}");
    }
    println!("structure: {} files read, {} faults", files.len(), faults.len());
    std::process::exit(i32::from(!faults.is_empty()));
}
