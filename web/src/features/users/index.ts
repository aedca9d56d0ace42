export { databasesQuery } from './queries';
