use std::marker::PhantomData;

/// Stands for a type in generated code, which asks the compiler what kind of type that is.
#[derive(Debug)]
pub struct Probe<T>(PhantomData<T>);

impl<T> Probe<T> {
    /// The probe for the type of a value.
    pub fn of(_: &T) -> Self {
        Probe(PhantomData)
    }
}
