export { DoctorCard } from './ui/DoctorCard';
