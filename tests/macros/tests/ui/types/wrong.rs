use celeriac::workflow::{chain, chord, group};

/// Like axum's.
struct State<T>(T);

#[celeriac::task]
async fn foreign_state(_pool: State<u8>) {}

#[celeriac::task]
async fn foreign_state_unpacked(State(_pool): State<u8>) {}

struct Opaque;

#[celeriac::task]
async fn opaque_error() -> Result<(), Opaque> {
    Ok(())
}

#[celeriac::task]
async fn add(x: i64, y: i64) -> i64 {
    x + y
}

#[celeriac::task]
async fn shout(text: String) -> String {
    text
}

#[celeriac::task]
async fn replaced(task: celeriac::Task) -> Result<String, celeriac::TaskError> {
    task.replace(add::new(1, 2))
}

fn main() {
    let _ = chain![add::new(1, 2), shout::s()];
    let _ = chord([add::new(1, 2)], add::s(1));
    let _ = add::new(1, 2).on_error(add::s(1));
    let _ = group![shout::s(), signature_of_text()];
    let _ = celeriac::App::builder("hello").build().unwrap().start(add::s(1));
}

fn signature_of_text() -> celeriac::TaskCall<String, celeriac::workflow::Input<i64>> {
    unimplemented!()
}
