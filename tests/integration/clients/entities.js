// Redis OM, on hashes and on JSON: each kind of condition finds an entity as soon as it was saved, and no longer once
// it was changed or removed.
'use strict';

const { EntityId, Repository, Schema } = require('redis-om');
const { run, sleep } = require('./program.js');

const FIELDS = {
  artist: { type: 'string' },
  title: { type: 'text' },
  number: { type: 'number', sortable: true },
  genres: { type: 'string[]' },
  sold: { type: 'boolean' },
  released: { type: 'date' },
  studio: { type: 'point' },
};
const album = (number) => ({
  artist: 'Simon & Sons, Jr.',
  title: 'The bridges over troubled water',
  number,
  genres: ['folk rock', 'pop'],
  sold: true,
  released: new Date('1970-01-26'),
  studio: { longitude: -73.98, latitude: 40.76 },
});
// Each condition is listed with whether an album meets it.
const CONDITIONS = [
  [(search) => search.and('artist').equals('simon & sons, jr.'), true],
  [(search) => search.and('artist').not.equals('Simon & Sons, Jr.'), false],
  [(search) => search.and('title').matches('water bridge'), true],
  [(search) => search.and('title').matches('troub*'), true],
  [(search) => search.and('title').matches('watar', { fuzzyMatching: true, levenshteinDistance: 1 }), true],
  [(search) => search.and('title').matchesExactly('troubled water'), true],
  [(search) => search.and('title').matchesExactly('water troubled'), false],
  [(search) => search.and('genres').containsOneOf('jazz', 'folk rock'), true],
  [(search) => search.and((either) => either.where('sold').false().or('genres').contains('pop')), true],
  [(search) => search.and('sold').true().and('released').before('1971-01-01'), true],
  [(search) => search.and('studio').inRadius((circle) => circle.origin(-74, 40.7).radius(10).miles), true],
  [(search) => search.and('studio').inRadius((circle) => circle.origin(-74, 40.7).radius(1).km), false],
];

run(['HASH', 'JSON'], async (context) => {
  const client = await context.connect();
  const workers = ['HASH', 'JSON'].map(async (dataStructure) => {
    const albums = new Repository(new Schema(`album${dataStructure}`, FIELDS, { dataStructure }), client);
    await albums.createIndex();
    const kept = [];
    await context.repeat(async (n) => {
      const id = `album${n}`;
      const byNumber = () => albums.search().where('number').equals(n);
      await context.persist(() => albums.save(id, album(n)));
      for (const [condition, met] of CONDITIONS) {
        await context.expect(condition(byNumber()).query, () => condition(byNumber()).returnAllIds(), met ? [id] : []);
      }
      await context.expect('the highest number', async () => {
        const { [EntityId]: found, artist, genres } = await albums.search().returnMax('number');
        return [found, artist, genres];
      }, [id, album(n).artist, album(n).genres]);
      await context.persist(() => (n % 3 ? albums.save(id, { ...album(n), sold: false }) : albums.remove(id)));
      await context.expect(`${id} after its change`, () => byNumber().and('sold').true().returnCount(), 0);
      if (n % 3) kept.push(id);
      context.did(dataStructure);
      await sleep(20);
    });
    await context.expect('all albums', () => albums.search().sortAscending('number').returnAllIds(), kept);
  });
  return () => Promise.all(workers);
});
