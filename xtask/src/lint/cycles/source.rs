//! Splits Rust source into tokens, as far as finding imports needs it.

use std::io;

use proc_macro2::{Delimiter, LexError, Spacing, TokenStream, TokenTree};

/// A token. Texts and numbers are left out.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Token {
    Word(String),
    /// `::`.
    Path,
    Sign(char),
}

/// The tokens of a file, without items that are only compiled for tests.
pub fn tokens(source: &str) -> io::Result<Vec<Token>> {
    let stream = source.parse().map_err(|error: LexError| io::Error::other(error.to_string()))?;
    Ok(without_tests(&flatten(stream)))
}

fn flatten(stream: TokenStream) -> Vec<Token> {
    let mut tokens = Vec::new();
    for tree in stream {
        match tree {
            TokenTree::Ident(word) => tokens.push(Token::Word(word.to_string())),
            TokenTree::Punct(sign) if sign.as_char() == ':' && tokens.last() == Some(&Token::Path) => {}
            TokenTree::Punct(sign) if sign.as_char() == ':' && sign.spacing() == Spacing::Joint => {
                tokens.push(Token::Path);
            }
            TokenTree::Punct(sign) => tokens.push(Token::Sign(sign.as_char())),
            TokenTree::Group(group) => {
                let (open, close) = match group.delimiter() {
                    Delimiter::Brace => ('{', '}'),
                    Delimiter::Bracket => ('[', ']'),
                    Delimiter::Parenthesis | Delimiter::None => ('(', ')'),
                };
                tokens.extend(
                    [vec![Token::Sign(open)], flatten(group.stream()), vec![Token::Sign(close)]].concat(),
                );
            }
            TokenTree::Literal(_) => {}
        }
    }
    tokens
}

fn without_tests(tokens: &[Token]) -> Vec<Token> {
    let (mut kept, mut index) = (Vec::new(), 0);
    while index < tokens.len() {
        if tokens[index] == Token::Sign('#') && tokens.get(index + 1) == Some(&Token::Sign('[')) {
            let close = group_end(tokens, index + 1);
            let attribute = &tokens[index..close];
            let has = |word: &str| attribute.contains(&Token::Word(word.to_owned()));
            if has("cfg") && has("test") && !has("not") {
                index = item_end(tokens, close);
                continue;
            }
            kept.extend_from_slice(attribute);
            index = close;
        } else {
            kept.push(tokens[index].clone());
            index += 1;
        }
    }
    kept
}

/// The index after the bracket that closes the one at `open`.
pub fn group_end(tokens: &[Token], open: usize) -> usize {
    let mut depth = 0_usize;
    for (index, token) in tokens.iter().enumerate().skip(open) {
        match token {
            Token::Sign('(' | '[' | '{') => depth += 1,
            Token::Sign(')' | ']' | '}') => depth = depth.saturating_sub(1),
            _ => {}
        }
        if depth == 0 {
            return index + 1;
        }
    }
    tokens.len()
}

/// The index after an item: after its semicolon, or its block.
fn item_end(tokens: &[Token], start: usize) -> usize {
    let mut index = start;
    while index < tokens.len() {
        match tokens[index] {
            Token::Sign(';') => return index + 1,
            Token::Sign('{') => return group_end(tokens, index),
            Token::Sign('(' | '[') => index = group_end(tokens, index),
            _ => index += 1,
        }
    }
    index
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_code_is_split() {
        let source = r##"a::b /* c /* d */ e */ 'x' '\'' 'life r#"f"# "g\"h" 7u8 // i
            #[cfg(test)] use j; #[cfg(not(test))] k"##;
        let words: Vec<_> = tokens(source)
            .unwrap()
            .into_iter()
            .filter_map(|token| match token {
                Token::Word(word) => Some(word),
                _ => None,
            })
            .collect();
        assert_eq!(words, ["a", "b", "life", "cfg", "not", "test", "k"]);
    }
}
