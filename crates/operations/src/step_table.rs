//! The steps of an operation as enums, so that the compiler checks that each step and each undo has
//! its code.

use crate::operation::Step;

/// An enum of steps. The journal stores their names.
pub trait StepEnum: Copy + Send + Sync + 'static {
    /// The number of steps in the enum.
    const COUNT: usize;

    /// The step with this name in the journal. `None` if the enum has none.
    fn parse(name: &str) -> Option<Self>;

    /// The step's name in the journal.
    fn name(self) -> &'static str;
}

/// The enum of all steps of an operation. Its associated types are the subsets that `effect`, `db`,
/// `undo` and `undo_db` of [`Operation`](crate::Operation) receive.
pub trait StepTable: StepEnum {
    /// All steps in their order.
    const ALL: &'static [Step];

    /// The enum of the steps that have effects outside the database.
    type Effect: StepEnum;
    /// The enum of the steps that run in the journal's transaction.
    type Db: StepEnum;
    /// The enum of the `effect` steps that have an undo.
    type UndoEffect: StepEnum;
    /// The enum of the `db` steps that have an undo.
    type UndoDb: StepEnum;
}

/// Declares the steps of an operation, in their order:
///
/// ```text
/// steps! {
///     Record = db("record", "Save the setting", undo),
///     Apply = effect("apply", "Apply it to every node", no_undo("the reason")).no_return(),
/// }
/// ```
///
/// It defines the enum `Steps` with all of them, `Effect` and `Db` with those of each kind, and
/// `UndoEffect` and `UndoDb` with those that have an undo.
#[macro_export]
macro_rules! steps {
    ($($variant:ident = $kind:ident($name:tt, $title:literal, $undo:ident $(($why:expr))?) $(.$flag:ident($($argument:expr)?))*,)+) => {
        // The other arms are internal: `@define` declares one enum, `@sort` distributes the steps
        // over the four subsets, and `@undo` builds a step's `Undo`.
        $crate::steps!(@define Steps $($variant $name)+);
        $crate::steps!(@sort [] [] [] [] $($kind $undo $variant $name)+);

        impl $crate::StepTable for Steps {
            const ALL: &'static [$crate::Step] =
                &[$($crate::Step::$kind($name, $title, $crate::steps!(@undo $undo $($why)?)) $(.$flag($($argument)?))*),+];

            type Effect = Effect;
            type Db = Db;
            type UndoEffect = UndoEffect;
            type UndoDb = UndoDb;
        }
    };
    (@undo undo) => { $crate::Undo::Required };
    (@undo no_undo $why:expr) => { $crate::Undo::NotNeeded($why) };
    // The four lists collect the variants of `Effect`, `UndoEffect`, `Db` and `UndoDb`. Each of the
    // next four arms moves one step into its lists and recurses. The fifth ends the recursion.
    (@sort [$($all:tt)*] [$($undone:tt)*] $db:tt $undo_db:tt effect undo $variant:ident $name:tt $($rest:tt)*) => {
        $crate::steps!(@sort [$($all)* $variant $name] [$($undone)* $variant $name] $db $undo_db $($rest)*);
    };
    (@sort [$($all:tt)*] $undone:tt $db:tt $undo_db:tt effect no_undo $variant:ident $name:tt $($rest:tt)*) => {
        $crate::steps!(@sort [$($all)* $variant $name] $undone $db $undo_db $($rest)*);
    };
    (@sort $effect:tt $undo_effect:tt [$($all:tt)*] [$($undone:tt)*] db undo $variant:ident $name:tt $($rest:tt)*) => {
        $crate::steps!(@sort $effect $undo_effect [$($all)* $variant $name] [$($undone)* $variant $name] $($rest)*);
    };
    (@sort $effect:tt $undo_effect:tt [$($all:tt)*] $undone:tt db no_undo $variant:ident $name:tt $($rest:tt)*) => {
        $crate::steps!(@sort $effect $undo_effect [$($all)* $variant $name] $undone $($rest)*);
    };
    (@sort [$($effect:tt)*] [$($undo_effect:tt)*] [$($db:tt)*] [$($undo_db:tt)*]) => {
        $crate::steps!(@define Effect $($effect)*);
        $crate::steps!(@define UndoEffect $($undo_effect)*);
        $crate::steps!(@define Db $($db)*);
        $crate::steps!(@define UndoDb $($undo_db)*);
    };
    (@define $subset:ident $($variant:ident $name:tt)*) => {
        #[derive(Debug, Clone, Copy, PartialEq, Eq)]
        pub enum $subset { $($variant),* }

        impl $crate::StepEnum for $subset {
            const COUNT: usize = <[&str]>::len(&[$($name),*]);

            fn parse(name: &str) -> Option<Self> {
                match name {
                    $($name => Some(Self::$variant),)*
                    _ => None,
                }
            }

            fn name(self) -> &'static str {
                match self {
                    $(Self::$variant => $name,)*
                }
            }
        }
    };
}

/// The steps of an operation that runs some of its own, and then those of another operation.
#[derive(Debug, Clone, Copy)]
pub enum ChainedSteps<A, B> {
    /// A step of the operation's own table. These run first.
    Own(A),
    /// A step of the other operation.
    Then(B),
}

impl<A: StepEnum, B: StepEnum> StepEnum for ChainedSteps<A, B> {
    const COUNT: usize = A::COUNT + B::COUNT;

    fn parse(name: &str) -> Option<Self> {
        A::parse(name).map(ChainedSteps::Own).or_else(|| B::parse(name).map(ChainedSteps::Then))
    }

    fn name(self) -> &'static str {
        match self {
            ChainedSteps::Own(step) => step.name(),
            ChainedSteps::Then(step) => step.name(),
        }
    }
}

impl<A: StepTable, B: StepTable> ChainedSteps<A, B> {
    /// The length of an array cannot depend on `A` and `B`, so the steps are followed by padding.
    const PADDED: &'static [Step] = &concat(A::ALL, B::ALL);
}

impl<A: StepTable, B: StepTable> StepTable for ChainedSteps<A, B> {
    const ALL: &'static [Step] = Self::PADDED.split_at(A::COUNT + B::COUNT).0;

    type Effect = ChainedSteps<A::Effect, B::Effect>;
    type Db = ChainedSteps<A::Db, B::Db>;
    type UndoEffect = ChainedSteps<A::UndoEffect, B::UndoEffect>;
    type UndoDb = ChainedSteps<A::UndoDb, B::UndoDb>;
}

/// The most steps that two chained tables may have together. More make the build fail.
const MAX_CHAINED: usize = 32;

/// The steps of `own`, then those of `then`, padded with copies of the first step.
const fn concat(own: &[Step], then: &[Step]) -> [Step; MAX_CHAINED] {
    let mut all = [own[0]; MAX_CHAINED];
    let (head, tail) = all.split_at_mut(own.len());
    head.copy_from_slice(own);
    tail.split_at_mut(then.len()).0.copy_from_slice(then);
    all
}
