//! Parses the function of a task: its parameters and its result.
//!
//! A parameter is an argument, which the caller sends, or an extractor, which the worker provides.

use quote::ToTokens;
use syn::ext::IdentExt;
use syn::{Attribute, Error, Expr, FnArg, Ident, ItemFn, Pat, PatType, Path, ReturnType, Type};

pub(crate) struct Function {
    /// The function, without the task's own attributes on its parameters.
    pub(crate) item: ItemFn,
    pub(crate) inputs: Vec<Input>,
    /// The types that may be extractors or the program's own, such as `State<Pool>`. Only the compiler knows.
    pub(crate) unresolved: Vec<Type>,
    /// The named parameters that take arguments.
    pub(crate) parameters: Vec<Parameter>,
    /// The parameter with `#[args]`, which takes all further positional arguments.
    pub(crate) args: Option<Parameter>,
    /// The parameter with `#[kwargs]`, which takes all further keyword arguments.
    pub(crate) kwargs: Option<Parameter>,
    pub(crate) output: Output,
}

pub(crate) enum Input {
    Argument(Ident),
    /// From the worker: the `Task`, state or an extension.
    Extractor(Box<Type>),
}

pub(crate) struct Parameter {
    pub(crate) ident: Ident,
    pub(crate) ty: Type,
    pub(crate) absent: Absent,
}

/// What happens when the argument of a parameter is missing.
pub(crate) enum Absent {
    Error,
    None,
    Default(Expr),
}

pub(crate) enum Output {
    Unit,
    Plain(Type),
    /// It may be a `Result`, also by an alias. Only the compiler knows.
    Fallible(Type),
}

/// The task's own attributes on a parameter.
enum Mark {
    Args,
    Kwargs,
    Default(Expr),
}

impl Function {
    /// Parses a function. An [unresolved](Self::unresolved) type is read as an extractor, unless `own` has its
    /// [`path`].
    pub(crate) fn new(mut item: ItemFn, bind: Option<&Ident>, own: &[String]) -> syn::Result<Self> {
        check_signature(&item)?;
        if let Some(bind) = bind {
            check_bound(item.sig.inputs.first_mut(), bind)?;
        }
        let (mut inputs, mut unresolved) = (Vec::new(), Vec::new());
        let (mut parameters, mut args, mut kwargs): (Vec<Parameter>, Option<Parameter>, Option<Parameter>) =
            (Vec::new(), None, None);
        for input in &mut item.sig.inputs {
            let input = typed(input)?;
            let mark = take_mark(&mut input.attrs)?;
            check_type(&input.ty)?;
            let is_bound = bind.is_some() && inputs.is_empty();
            let is_extractor = match is_extractor(input, is_bound).filter(|_| mark.is_none()) {
                None => false,
                Some(Certainty::Certain) => true,
                Some(Certainty::ByName) => {
                    unresolved.push((*input.ty).clone());
                    !own.contains(&path(&input.ty))
                }
            };
            if is_extractor {
                inputs.push(Input::Extractor(input.ty.clone()));
                continue;
            }
            let ident = ident(input)?;
            inputs.push(Input::Argument(ident.clone()));
            let follows_variadic = args.is_some() || kwargs.is_some();
            let absent = match &mark {
                Some(Mark::Default(value)) => Absent::Default(value.clone()),
                _ if is_named(&input.ty, "Option") => Absent::None,
                _ => Absent::Error,
            };
            let parameter = Parameter { ident, ty: (*input.ty).clone(), absent };
            let fail = |message| Err(Error::new_spanned(&*input, message));
            match mark {
                Some(Mark::Args) if follows_variadic => {
                    return fail("`#[args]` may appear only once, and before `#[kwargs]`");
                }
                Some(Mark::Kwargs) if kwargs.is_some() => return fail("`#[kwargs]` may appear only once"),
                Some(Mark::Args) => args = Some(parameter),
                Some(Mark::Kwargs) => kwargs = Some(parameter),
                _ if follows_variadic => {
                    return fail("`#[args]` and `#[kwargs]` must come after all other parameters");
                }
                _ => parameters.push(parameter),
            }
        }
        let output = output(&item.sig.output)?;
        Ok(Function { inputs, unresolved, parameters, args, kwargs, output, item })
    }

    /// The name of the function in error messages.
    pub(crate) fn name(&self) -> String {
        self.item.sig.ident.unraw().to_string()
    }
}

fn check_signature(item: &ItemFn) -> syn::Result<()> {
    let signature = &item.sig;
    let fail = |tokens: &dyn ToTokens, message: &str| Err(Error::new_spanned(tokens, message));
    if let Some(FnArg::Receiver(receiver)) = signature.inputs.first() {
        return fail(receiver, "a task is a free function: it cannot take `self`");
    }
    if !signature.generics.params.is_empty() {
        return fail(&signature.generics, "a task cannot be generic: its arguments come from a message");
    }
    if let Some(clause) = &signature.generics.where_clause {
        return fail(clause, "a task cannot be generic: its arguments come from a message");
    }
    if let Some(token) = &signature.constness {
        return fail(token, "a task must be a plain `fn` or an `async fn`");
    }
    if let syn::Safety::Unsafe(token) = &signature.safety {
        return fail(token, "a task must be a plain `fn` or an `async fn`");
    }
    if let Some(abi) = &signature.abi {
        return fail(abi, "a task must be a plain `fn` or an `async fn`");
    }
    if let Some(variadic) = &signature.variadic {
        return fail(variadic, "write `#[args] rest: Vec<Value>` for further arguments");
    }
    Ok(())
}

fn check_bound(input: Option<&mut FnArg>, bind: &Ident) -> syn::Result<()> {
    let message = "`bind` needs a first parameter of type `celeriac::Task`";
    let input = typed(input.ok_or_else(|| Error::new_spanned(bind, message))?)?;
    if is_named(&input.ty, "Task") { Ok(()) } else { Err(Error::new_spanned(&input.ty, message)) }
}

/// How sure it is that a parameter is an extractor.
enum Certainty {
    Certain,
    /// A program may have a type of the same name, and take it as an argument.
    ByName,
}

/// Whether a parameter is an extractor; `None` if it is an argument. `is_bound` marks the first one under `bind`.
fn is_extractor(input: &PatType, is_bound: bool) -> Option<Certainty> {
    let Type::Path(ty) = &*input.ty else { return None };
    let (first, last) = (ty.path.segments.first()?, ty.path.segments.last()?);
    let is_generic = !last.arguments.is_none();
    let has_extractor_name =
        last.ident == "Task" || (is_generic && (last.ident == "State" || last.ident == "Extension"));
    // The usual `task: Task` counts as certain. Code for both cases would double its size and its error messages.
    let is_usual = ty.path.is_ident("Task")
        && matches!(&*input.pat, Pat::Ident(name) if name.ident == "task" || name.ident == "_task");
    // Arguments need names, so `State(pool)` and `_` are none.
    let is_nameless = matches!(*input.pat, Pat::TupleStruct(_) | Pat::Wild(_));
    let is_unpacked = is_generic && matches!(*input.pat, Pat::TupleStruct(_));
    if is_bound
        || is_usual
        || is_unpacked
        || (has_extractor_name && (is_nameless || first.ident == "celeriac"))
    {
        Some(Certainty::Certain)
    } else {
        has_extractor_name.then_some(Certainty::ByName)
    }
}

fn typed(input: &mut FnArg) -> syn::Result<&mut PatType> {
    match input {
        FnArg::Typed(input) => Ok(input),
        FnArg::Receiver(receiver) => Err(Error::new_spanned(receiver, "a task cannot take `self`")),
    }
}

fn ident(input: &PatType) -> syn::Result<Ident> {
    match &*input.pat {
        Pat::Ident(pattern) if pattern.by_ref.is_none() && pattern.subpat.is_none() => {
            Ok(pattern.ident.clone())
        }
        pattern => Err(Error::new_spanned(pattern, "a task's parameter needs a name, for keyword arguments")),
    }
}

/// Removes the attribute `args`, `kwargs` or `default` from a parameter, and returns it.
fn take_mark(attributes: &mut Vec<Attribute>) -> syn::Result<Option<Mark>> {
    let is_mark = |path: &Path| ["args", "kwargs", "default"].iter().any(|name| path.is_ident(name));
    let marks: Vec<_> = attributes.extract_if(.., |attribute| is_mark(attribute.path())).collect();
    let Some(first) = marks.first() else { return Ok(None) };
    let mark = if first.path().is_ident("default") {
        Mark::Default(first.parse_args()?)
    } else if first.meta.require_path_only()?.is_ident("args") {
        Mark::Args
    } else {
        Mark::Kwargs
    };
    let message = "use only one of `#[args]`, `#[kwargs]` and `#[default(...)]`";
    marks.get(1).map_or(Ok(Some(mark)), |second| Err(Error::new_spanned(second, message)))
}

fn check_type(ty: &Type) -> syn::Result<()> {
    match ty {
        Type::Reference(reference) => {
            if is_named(&reference.elem, "Task") {
                return Err(Error::new_spanned(ty, "take the `Task` by value: it is cheap to clone"));
            }
            let owned = match &*reference.elem {
                Type::Path(path) if path.path.is_ident("str") => "`String`",
                Type::Slice(_) => "a `Vec`",
                _ => "the type itself",
            };
            let message = format!("a task cannot borrow: its arguments come from a message; take {owned}");
            Err(Error::new_spanned(ty, message))
        }
        Type::ImplTrait(_) => {
            Err(Error::new_spanned(ty, "a task cannot be generic: its arguments come from a message"))
        }
        _ => Ok(()),
    }
}

fn output(output: &ReturnType) -> syn::Result<Output> {
    let ReturnType::Type(_, ty) = output else { return Ok(Output::Unit) };
    // Any type name may be an alias of `Result`, so the compiler decides. Primitives and the three common types are
    // taken as plain, for simpler signatures and errors.
    let may_be_result = |ty: &Type| {
        let path = path(ty);
        let name = path.rsplit("::").next().unwrap_or_default();
        name.starts_with(char::is_uppercase) && !["String", "Vec", "Option"].contains(&name)
    };
    let fail = |message| Err(Error::new_spanned(ty, message));
    match &**ty {
        Type::ImplTrait(_) => fail("a task cannot return `impl Trait`; name the type of its result"),
        Type::Reference(reference)
            if reference.lifetime.as_ref().is_none_or(|life| life.ident != "static") =>
        {
            fail("a task cannot return a reference; return an owned type such as `String`")
        }
        Type::Never(_) => fail("a task cannot return `!`; return `()` instead"),
        ty if may_be_result(ty) => Ok(Output::Fallible(ty.clone())),
        ty => Ok(Output::Plain(ty.clone())),
    }
}

/// The path of a type without its generic arguments. Types with the same one are all extractors, or none is.
pub(crate) fn path(ty: &Type) -> String {
    let Type::Path(ty) = ty else { return String::new() };
    ty.path.segments.iter().map(|segment| segment.ident.to_string()).collect::<Vec<_>>().join("::")
}

pub(crate) fn is_named(ty: &Type, name: &str) -> bool {
    match ty {
        Type::Path(path) => path.path.segments.last().is_some_and(|last| last.ident == name),
        _ => false,
    }
}
