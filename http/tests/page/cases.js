// Tests the modules that need no document. The function receives them, and returns a list of failures.
async ({ json, metrics }) => {
  const failures = [];
  let checked = 0;
  const same = (what, found, expected) => {
    checked += 1;
    if (JSON.stringify(found) !== JSON.stringify(expected)) {
      failures.push(`${what}: ${JSON.stringify(found)} is not ${JSON.stringify(expected)}`);
    }
  };

  // JSON keeps its original text.
  const members = (text) => [...json.members(text)];
  same('members', members('{ "a" : 1.50, "b":{"c":[1,{"a":2}]} , "d":"}\\",{" }'), [
    ['a', '1.50'],
    ['b', '{"c":[1,{"a":2}]}'],
    ['d', '"}\\",{"'],
  ]);
  same('escaped names', members('{"t\\u0079pe":"x","e\\\\":2}'), [['type', '"x"'], ['e\\', '2']]);
  same('the last counts', members('{"a":1,"a":2}'), [['a', '2']]);
  for (const text of ['', ' ', '{}', '[]', '7', '"a"', 'nonsense', '[{"a":1}]']) same(text, members(text), []);
  for (const text of ['{', '{"a', '{"a"', '{"a":', '{"a":[', '{"a":"\\', '}{', ':::', '{"a" 1}']) json.members(text);
  same('long strings', json.members(`{"a":"${'\\"x'.repeat(2_000_000)}","b":1}`).get('b'), '1');
  same('deep nesting', json.members(`{"a":${'['.repeat(100_000)}${']'.repeat(100_000)},"b":1}`).get('b'), '1');
  same('indented', json.indented('{"a":[1.50,{}],"b":[],"c":"x, {y"}').split('\n'), [
    '{', '  "a": [', '    1.50,', '    {}', '  ],', '  "b": [],', '  "c": "x, {y"', '}',
  ]);
  same('elements', [json.elements('[{"a":"}","b":[{}]} , {"n":1.50}]'), json.elements('[]')], [['{"a":"}","b":[{}]}', '{"n":1.50}'], []]);
  same('a string', [json.string('"a\\n"'), json.string('7'), json.string('"'), json.string(undefined)], ['a\n', null, null, null]);

  // Metrics.
  const all = metrics.samples('# TYPE a counter\na_total 7\na{b="c d"} 1.5\nh_bucket{le="0.1"} 2\nh_bucket{le="+Inf"} 4\n# EOF\n');
  same('a counter', [metrics.value(all, 'a_total'), metrics.value(all, 'a'), metrics.value(all, 'z')], [7, null, null]);
  const looked = metrics.buckets(all, 'h');
  same('buckets', looked.map(({ le, count }) => [String(le), count]), [['0.1', 2], ['Infinity', 4]]);
  same('no buckets', metrics.buckets(all, 'g'), []);
  const counts = [{ le: 1, count: 0 }, { le: 2, count: 10 }, { le: 4, count: 20 }, { le: Infinity, count: 20 }];
  const shares = [0.25, 0.5, 0.75, 1].map((share) => metrics.quantile(counts, share));
  same('quantiles', shares, [1.5, 2, 3, 4]);
  same('above all bounds', metrics.quantile([{ le: 1, count: 0 }, { le: Infinity, count: 3 }], 0.99), 1);
  same('nothing counted', [metrics.quantile([{ le: 1, count: 0 }], 0.5), metrics.quantile([], 0.5)], [null, null]);
  const twice = counts.map(({ le, count }) => ({ le, count: count * 2 }));
  same('what was added', metrics.added(counts, twice), counts);
  same('restarted', [metrics.added(twice, counts), metrics.added([], counts)], [null, null]);
  same('rates', [metrics.rate(10, 30, 2), metrics.rate(30, 10, 2), metrics.rate(null, 1, 2)], [10, null, null]);

  if (checked < 25) failures.push(`only ${checked} cases were checked`);
  return failures;
}
