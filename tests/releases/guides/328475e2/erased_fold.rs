strandline::States::new(1_000, None::<serde_json::Value>, |profile, event| {
    *profile = if event.is_erased() { None } else { Some(serde_json::from_slice(&event.content())?) };
    Ok(())
})
