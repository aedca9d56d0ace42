export { defaultsQuery, useDefaults } from './queries';
