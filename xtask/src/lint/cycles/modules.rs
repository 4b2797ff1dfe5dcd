//! The modules of a crate, and the files whose items each one uses.

use std::collections::{BTreeMap, BTreeSet, HashMap, HashSet};
use std::path::Path;
use std::{fs, io};

use super::source::{Token, group_end, tokens};

/// How many re-exports are followed from one to the next.
const MAX_RE_EXPORTS: usize = 16;

/// The files that each file imports.
pub type Imports = BTreeMap<String, BTreeSet<String>>;

/// The modules of a crate. The first one is its root.
#[derive(Default)]
pub struct Modules(Vec<Module>);

#[derive(Default)]
struct Module {
    file: String,
    parent: usize,
    children: HashMap<String, usize>,
    /// The names that `use` lines bring into scope.
    names: Vec<Name>,
    /// The modules from which everything is imported.
    globs: Vec<Vec<String>>,
    /// The paths in its code.
    paths: BTreeSet<Vec<String>>,
    /// The single words in its code.
    words: HashSet<String>,
}

struct Name {
    name: String,
    path: Vec<String>,
    is_public: bool,
}

/// What a path leads to.
#[derive(Clone, Copy)]
enum Target {
    Module(usize),
    /// An item that is defined in this module.
    Item(usize),
}

impl Modules {
    /// Reads the files of a crate, from its root on.
    pub fn read(folder: &Path, root: &str) -> io::Result<Self> {
        let mut modules = Modules::default();
        modules.add_file(root, "", 0, &|file: &str| fs::read_to_string(folder.join(file)))?;
        Ok(modules)
    }

    /// The modules of these files. The first one is the root.
    #[cfg(test)]
    pub fn of_files(files: &[(&str, &str)]) -> Self {
        let mut modules = Modules::default();
        let read = |name: &str| {
            let file = files.iter().find(|(file, _)| *file == name);
            file.map(|(_, text)| (*text).to_owned()).ok_or_else(|| io::ErrorKind::NotFound.into())
        };
        modules.add_file(files[0].0, "", 0, &read).expect("every module has a file");
        modules
    }

    /// Adds the module of a file, and those that it declares. Their files are in `folder`.
    fn add_file(
        &mut self,
        file: &str,
        folder: &str,
        parent: usize,
        read: &impl Fn(&str) -> io::Result<String>,
    ) -> io::Result<usize> {
        let tokens = tokens(&read(file)?)?;
        self.add_module(file, folder, parent, &tokens, read)
    }

    fn add_module(
        &mut self,
        file: &str,
        folder: &str,
        parent: usize,
        tokens: &[Token],
        read: &impl Fn(&str) -> io::Result<String>,
    ) -> io::Result<usize> {
        let this = self.0.len();
        self.0.push(Module { file: file.to_owned(), parent, ..Module::default() });
        let (mut index, mut is_public) = (0, false);
        while index < tokens.len() {
            match &tokens[index..] {
                [Token::Word(word), Token::Sign('('), ..] if word == "pub" => {
                    is_public = true;
                    index = group_end(tokens, index + 1);
                    continue;
                }
                [Token::Word(word), ..] if word == "pub" => {
                    is_public = true;
                    index += 1;
                    continue;
                }
                [Token::Word(word), rest @ ..] if word == "use" => {
                    let end = rest.iter().position(|token| *token == Token::Sign(';')).unwrap_or(rest.len());
                    self.0[this].add_use(&rest[..end], &[], is_public);
                    index += end + 1;
                }
                [Token::Word(word), Token::Word(name), Token::Sign(';'), ..] if word == "mod" => {
                    let path = format!("{folder}{name}");
                    let child = self.add_file(&format!("{path}.rs"), &format!("{path}/"), this, read)?;
                    self.0[this].children.insert(name.clone(), child);
                    index += 3;
                }
                [Token::Word(word), Token::Word(name), Token::Sign('{'), ..] if word == "mod" => {
                    let end = group_end(tokens, index + 2);
                    let inner = &tokens[index + 3..end - 1];
                    let child = self.add_module(file, &format!("{folder}{name}/"), this, inner, read)?;
                    self.0[this].children.insert(name.clone(), child);
                    index = end;
                }
                [Token::Word(_), ..] => index += self.0[this].add_path(&tokens[index..]),
                // A range, or the rest of a struct.
                [Token::Sign('.'), Token::Sign('.'), ..] => index += 2,
                // A field or a method.
                [Token::Sign('.'), Token::Word(_), ..] => index += 2,
                // `Type::<T>::function` and `<T as Trait>::Item` go on with a path that starts nowhere.
                [Token::Path, Token::Word(_), ..] => index += 2,
                _ => index += 1,
            }
            is_public = false;
        }
        Ok(this)
    }

    /// The files that each file imports.
    pub fn imports(&self) -> Imports {
        let mut imports = BTreeMap::<_, BTreeSet<_>>::new();
        for (index, module) in self.0.iter().enumerate() {
            let used =
                module.names.iter().filter(|name| !name.is_public || module.words.contains(&name.name));
            let used = used.map(|name| &name.path).chain(&module.globs);
            let targets = used.chain(&module.paths).filter_map(|path| self.resolve(index, path, 0));
            let files = imports.entry(module.file.clone()).or_default();
            for target in targets {
                // A module that is imported as a whole is used by paths, which are resolved themselves.
                if let Target::Item(target) = target
                    && self.0[target].file != module.file
                {
                    files.insert(self.0[target].file.clone());
                }
            }
        }
        imports
    }

    /// Follows a path from a module. `None` for one that leads to another crate.
    fn resolve(&self, from: usize, path: &[String], re_exports: usize) -> Option<Target> {
        self.resolve_rest(from, path, true, re_exports)
    }

    /// The same for a part of a path. Only the name at the start of a path can be that of another crate.
    fn resolve_rest(
        &self,
        from: usize,
        path: &[String],
        is_start: bool,
        re_exports: usize,
    ) -> Option<Target> {
        let mut module = from;
        for (position, segment) in path.iter().enumerate() {
            let current = &self.0[module];
            module = match segment.as_str() {
                "crate" => 0,
                "self" => module,
                "super" => current.parent,
                name => match current.children.get(name) {
                    Some(child) => *child,
                    None => {
                        let rest = &path[position + 1..];
                        return self.resolve_name(module, name, rest, is_start && position == 0, re_exports);
                    }
                },
            };
        }
        Some(Target::Module(module))
    }

    /// Follows a name that is no child of a module: it is imported there, or defined there.
    fn resolve_name(
        &self,
        module: usize,
        name: &str,
        rest: &[String],
        is_first: bool,
        re_exports: usize,
    ) -> Option<Target> {
        if re_exports > MAX_RE_EXPORTS {
            return None;
        }
        let imported = self.0[module].names.iter().find(|known| known.name == name);
        if let Some(known) = imported {
            // `use name::name;` of another crate.
            if known.path.first().is_some_and(|first| first == name) {
                return None;
            }
            return match self.resolve(module, &known.path, re_exports + 1)? {
                Target::Module(target) if !rest.is_empty() => {
                    self.resolve_rest(target, rest, false, re_exports + 1)
                }
                target => Some(target),
            };
        }
        if is_first {
            // Another crate, or an item of this very module.
            return None;
        }
        for glob in &self.0[module].globs {
            if let Some(Target::Module(target)) = self.resolve(module, glob, re_exports + 1)
                && self.0[target].names.iter().any(|known| known.name == name)
            {
                return self.resolve_name(target, name, rest, false, re_exports + 1);
            }
        }
        Some(Target::Item(module))
    }
}

impl Module {
    /// Adds the names of a `use` line, after a common prefix.
    fn add_use(&mut self, tree: &[Token], prefix: &[String], is_public: bool) {
        let mut path = prefix.to_vec();
        let mut index = 0;
        while index < tree.len() {
            match &tree[index] {
                Token::Word(word) if word == "as" => break,
                Token::Word(word) => path.push(word.clone()),
                Token::Sign('*') => return self.globs.push(path),
                Token::Sign('{') => {
                    let inner = &tree[index + 1..group_end(tree, index) - 1];
                    return split_list(inner).for_each(|tree| self.add_use(tree, &path, is_public));
                }
                _ => {}
            }
            index += 1;
        }
        // `use module::{self}` imports the module.
        if path.len() > 1 && path.last().is_some_and(|last| last == "self") {
            path.pop();
        }
        let name = match tree.get(index + 1) {
            Some(Token::Word(name)) => Some(name),
            _ => path.last(),
        };
        if let Some(name) = name.cloned() {
            self.names.push(Name { name, path, is_public });
        }
    }

    /// Adds the path or the word at the start of some code. Returns its length in tokens.
    fn add_path(&mut self, code: &[Token]) -> usize {
        let mut path = Vec::new();
        let mut length = 0;
        while let Some(Token::Word(word)) = code.get(length) {
            path.push(word.clone());
            length += 1;
            if code.get(length) != Some(&Token::Path) {
                break;
            }
            length += 1;
        }
        self.words.extend(path.first().cloned());
        if path.len() > 1 {
            self.paths.insert(path);
        }
        length
    }
}

/// The parts of a list in braces.
fn split_list(tokens: &[Token]) -> impl Iterator<Item = &[Token]> {
    let mut depth = 0;
    tokens
        .split(move |token| {
            match token {
                Token::Sign('{') => depth += 1,
                Token::Sign('}') => depth -= 1,
                _ => {}
            }
            depth == 0 && *token == Token::Sign(',')
        })
        .filter(|part| !part.is_empty())
}
