// Stands in for an embedding model: equal texts get equal vectors, and all others are far apart.
'use strict';

const { createHash } = require('node:crypto');

const DIMENSIONS = 32;
const embed = (text) => [...createHash('sha256').update(text).digest()].map((byte) => byte - 127.5);

module.exports = {
  DIMENSIONS,
  embeddings: { embedQuery: async (text) => embed(text), embedDocuments: async (texts) => texts.map(embed) },
};
