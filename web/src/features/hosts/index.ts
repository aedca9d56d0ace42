export { placeText } from './model';
export { useHosts } from './queries';
