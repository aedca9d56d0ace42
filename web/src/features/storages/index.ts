export { storagesQuery } from './queries';
export { checkName, isHere, kindTitleOf, unwell } from './model';
