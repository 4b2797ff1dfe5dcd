//! Every exhaustive public type of the libraries as of commit 57bf8830, with all its fields or variants.
//!
//! Programs may write a full literal of such a struct, and match such an enum without a wildcard. These files do both, so
//! they stop compiling when a type gains, loses or changes a member, or becomes `#[non_exhaustive]`. Undo that change
//! then, and do not edit the lists: `tests/released/README.md` says how the API grows.

/// Compiles a full literal of each struct.
macro_rules! structs {
    ($($($path:ident)::+ { $($field:tt: $type:ty),* $(,)? })*) => {
        $(const _: fn() = || {
            let _ = $($path)::+ { $($field: crate::frozen::any::<$type>()),* };
        };)*
    };
}

/// Compiles each variant of each enum, and a match without a wildcard.
macro_rules! enums {
    ($($($path:ident)::+ {
        $($variant:ident $(($($item:ty),*))? $({ $($field:ident: $type:ty),* $(,)? })?),* $(,)?
    })*) => {
        $(const _: fn() = || {
            use $($path)::+ as Frozen;

            use crate::frozen::any;

            $(let _ = Frozen::$variant $(($(any::<$item>()),*))? $({ $($field: any::<$type>()),* })?;)*
            match any::<Frozen>() {
                $(Frozen::$variant { .. } => {})*
            }
        };)*
    };
}

mod broker;
mod cluster;
mod library;
mod old_names;
mod protocol;
mod python;
mod redis;
mod redis_client;
mod reexports;
mod results;
mod sqlite;
mod worker;

/// A value of any type, for code that is only compiled.
fn any<T>() -> T {
    unreachable!("this code does not run")
}
