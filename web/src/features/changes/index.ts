export { changeQuery } from './queries';
export { ChangeMarks } from './ui/ChangeMarks';
export { ChangeLink, FindMistakeButton } from './ui/links';
export { useHasChanges, useNotableChanges } from './ui/useNotableChanges';
