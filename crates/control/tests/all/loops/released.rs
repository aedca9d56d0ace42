//! The runner continues an unfinished operation only if its version and the names of its steps are
//! those in the journal, apart from steps that are marked as added.

use mainstay_control::ops;

/// A line has the kind of an operation, its version, and the names of its steps.
const RELEASED: [&str; 4] = [
    include_str!("../../../../../tests/released/8d7ff56.steps.txt"),
    include_str!("../../../../../tests/released/f383125.steps.txt"),
    include_str!("../../../../../tests/released/bf7dae2.steps.txt"),
    include_str!("../../../../../tests/released/2bab038.steps.txt"),
];

#[test]
fn released_operations_keep_their_version_and_steps() {
    let registry = ops::registry();
    // With `scripts/test.sh -v`, these are the lines for the next release.
    for kind in registry.kinds() {
        let names: Vec<&str> = registry.steps(kind).unwrap().iter().map(|step| step.name).collect();
        println!("{kind} {} {}", registry.version(kind).unwrap(), names.join(" "));
    }
    for line in RELEASED.iter().flat_map(|steps| steps.lines()) {
        let (kind, _) = line.split_once(' ').unwrap();
        let version =
            registry.version(kind).unwrap_or_else(|| panic!("the operation {kind} is gone"));
        let is_released = |name: &str| line.split(' ').any(|word| word == name);
        let steps = registry.steps(kind).unwrap().iter();
        let kept = steps.filter(|step| !step.is_added || is_released(step.name));
        let names: Vec<&str> = kept.map(|step| step.name).collect();
        assert_eq!(format!("{kind} {version} {}", names.join(" ")), line);
    }
}
