export {
  bodyOf as copyBodyOf,
  hasUnreadableDays,
  placesText,
  shortened,
  type DaysOf,
} from './model';
export { CopyDays } from './ui/CopyDays';
