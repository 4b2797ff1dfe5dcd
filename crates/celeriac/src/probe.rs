//! Lets generated code ask what kind a type is. A constant such as `IS_RESULT` is true in an inherent impl for that kind,
//! and false in a trait for all types. The compiler prefers the inherent one.

use std::marker::PhantomData;

/// Stands for a type in generated code.
#[derive(Debug)]
pub struct Probe<T>(PhantomData<T>);

impl<T> Probe<T> {
    /// The probe for the type of a value.
    pub fn of(_: &T) -> Self {
        Probe(PhantomData)
    }
}
